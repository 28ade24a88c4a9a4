"""The mark of the empty table that has the work table's place after `fencewatch adopt --undo`."""

from typing import Any

MARK = "adoption_was_undone"  # a constraint that refuses every row
# Every role can ask this, also without USAGE on the schema.
EXISTS = f"EXISTS (SELECT FROM pg_constraint WHERE conname = '{MARK}' AND connamespace = to_regnamespace('fencewatch'))"
UNDONE = (
    "The adoption was undone: public.work_item is a plain table again, and Fencewatch neither shows nor guards it. The"
    " audit log is still here. `fencewatch adopt` takes the table over again."
)


def exists(cursor: Any) -> bool:
    """Return whether the adoption of this database's work table was undone, and no other one has begun."""
    cursor.execute(f"SELECT {EXISTS}")
    return bool(cursor.fetchone()[0])
