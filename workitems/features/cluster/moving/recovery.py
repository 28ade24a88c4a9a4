"""Recovery of a tenant that no shard owns, because its shard was restored to a time before the tenant moved there.

Any of the tenant's operations may have run after that time. So only a shard in its resend period may take the tenant.
That is the period after a restore in which items count as possibly run already. All of the tenant's items, old and
new, are then treated that way. See restore.py and docs/scale/moving-a-tenant.md.
"""

import secrets
from contextlib import ExitStack

import psycopg

from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.moving import preconditions, staged_rows
from fencewatch.workitems.features.cluster.moving.move import LIVES_HERE, point, sentence
from fencewatch.workitems.features.cluster.moving.session import NotMoved, Session, session
from fencewatch.workitems.features.cluster.moving.tables import BY_DIGEST, BY_ID, ID, WORK
from fencewatch.workitems.identifiers import check_tenant_id, pads

# Check item_key, because the cleanup after a move deletes those rows first.
_HAS_ROWS = f"""
SELECT EXISTS (SELECT FROM tenant_move WHERE {BY_DIGEST})
       AND (EXISTS (SELECT FROM item_key WHERE {BY_DIGEST})
            OR NOT EXISTS (SELECT FROM set_aside WHERE {BY_DIGEST} AND of_table = '{WORK.name}'))
"""


def recover(*, tenant_id: str, to: str, reason: str, is_empty: bool) -> str:
    """Assign a tenant that a restore left without a shard to the shard `to`, and return a summary. Raises NotMoved.

    The tenant keeps the rows that remain on `to`. With `is_empty`, the user accepts that there are none.
    """
    check_tenant_id(tenant_id)
    if to not in shards.names():
        raise NotMoved(f"there is no such database. Choose one of: {', '.join(shards.names())}.")
    try:
        with ExitStack() as stack:
            sides = {
                name: stack.enter_context(session(name, tenant_id=tenant_id, reason=reason))
                for name in sorted(shards.names())
            }
            for side in sides.values():
                side.lock_out_other_movers()
                preconditions.require_not_suspended(side)
            moves = _require_lost(list(sides.values())) + 1
            with_rows = [name for name, side in sides.items() if side.value(_HAS_ROWS)]
            _require_fit(sides[to], with_rows, is_empty=is_empty)
            with sides[to].connection.transaction():
                _take(sides[to], moves=moves, has_rows=to in with_rows, left=sorted(sides.keys() - {to}))
            for side in sides.values():
                point(side, at=to, moves=moves)
    except psycopg.Error as error:
        raise NotMoved(sentence(error)) from None
    kept = "Its open items are in doubt" if to in with_rows else "It has no items, and its producers need new tokens"
    return f"the tenant lives in {to}. {kept}. What arrives in the resend period is in doubt too"


def _require_lost(sides: list[Session]) -> int:
    """Check that a database restore has left the tenant without a shard, and return the tenant's number of moves.

    `sides` has a session on each shard to check. Raises NotMoved if the tenant has a shard, or no restore lost it.
    """
    known = {side.name: side.run(f"SELECT lives_in, moves FROM tenant WHERE {BY_ID}").fetchone() for side in sides}
    found = {name: row for name, row in known.items() if row}
    if homes := [name for name, (lives_in, _) in found.items() if lives_in is None]:
        raise NotMoved(f"the tenant lives in {homes[0]}, so there is nothing to recover.")
    if not any(name == lives_in for name, (lives_in, _) in found.items()):
        raise NotMoved("no restore has lost such a tenant. See `fencewatch tenant list` and `fencewatch doctor`.")
    return int(max(moves for _, moves in found.values()))


def _require_fit(home: Session, with_rows: list[str], *, is_empty: bool) -> None:
    if not home.value(f"SELECT EXISTS (SELECT FROM tenant WHERE {BY_ID})"):
        raise NotMoved(f"{home.name} has not heard of the tenant. Run `fencewatch database sync`.")
    if home.name not in with_rows and not is_empty:
        raise NotMoved(
            f"{home.name} has no items of the tenant. "
            + (f"{with_rows[0]} has those from before the move: say --to {with_rows[0]}. " if with_rows else "")
            + "With --empty it begins without any. An operation that is sent again after the resend period then"
            " runs again."
        )
    if not home.value(f"SELECT EXISTS ({preconditions.RESEND_PERIOD})"):
        raise NotMoved(
            f"no resend period runs in {home.name}, so the tenant's work could run twice. `fencewatch --in {home.name}"
            " restored --lost` starts one, and puts the open work of all its tenants in doubt."
        )


def _take(home: Session, *, moves: int, has_rows: bool, left: list[str]) -> None:
    if columns := staged_rows.columns_aside(home):
        if has_rows:
            staged_rows.put_back(home, columns)
        else:
            staged_rows.remove_leftovers(home)
    staged_rows.end(home)
    home.run(f"UPDATE tenant SET {LIVES_HERE}, moves = %s, has_left = %s WHERE {BY_ID}", moves, left)
    home.run(
        f"INSERT INTO tenant_key (tenant_id, version, inner_pad, outer_pad) SELECT {ID}, 1, %s, %s"
        f" WHERE NOT EXISTS (SELECT FROM tenant_key WHERE {BY_ID})",
        *pads(secrets.token_bytes(32)),
    )
    home.enter("tenant_recover", empty=not has_rows)
