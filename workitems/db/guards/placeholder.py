"""Detection of the empty placeholder table that replaces the work table after `fencewatch adopt --undo`."""

from typing import Any

MARK = "adoption_was_undone"  # a constraint that refuses every row
# Any role can evaluate this, even without USAGE on the schema.
EXISTS = f"EXISTS (SELECT FROM pg_constraint WHERE conname = '{MARK}' AND connamespace = to_regnamespace('fencewatch'))"
UNDONE = (
    "The adoption was undone: public.work_item is a plain table again, and Fencewatch neither shows nor guards it. The"
    " audit log is still here. `fencewatch adopt` takes the table over again, and `fencewatch adopt --undo` moves the"
    " log to a file, so that pg_dump works under your own roles."
)


def exists(cursor: Any) -> bool:
    """Return whether `adopt --undo` has left an empty placeholder for the work table, and no new adoption has begun."""
    cursor.execute(f"SELECT {EXISTS}")
    return bool(cursor.fetchone()[0])
