"""The step of `fencewatch restored` that tells a restored shard about the tenant moves since its backup.

A tenant that has moved away has its restored rows taken out of the live tables, so its work cannot run on two shards.
A tenant that has moved in has no rows in the backup. It is marked as lost: its `lives_in` names this shard itself.
All shards reject a lost tenant's work until `fencewatch tenant recover` is run.
"""

from contextlib import ExitStack
from dataclasses import dataclass

import psycopg
from django.core.management.base import CommandError

from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.moving import staged_rows
from fencewatch.workitems.features.cluster.moving.session import NotMoved, Session, session, session_of
from fencewatch.workitems.features.cluster.moving.tables import BY_ID, DIGEST
from fencewatch.workitems.features.cluster.shards import MAIN
from fencewatch.workitems.features.restores.epochs import Epoch
from fencewatch.workitems.identifiers import show

# An unfinished hand-over to the restored shard counts as arrived there. Any other unfinished one counts for its source.
_PLACES = """
SELECT t.tenant_digest, t.tenant_id, t.label,
       CASE WHEN m.moves IS NULL OR t.lives_in = %(here)s THEN t.lives_in ELSE d.name END,
       t.moves + (m.moves IS NOT NULL AND t.lives_in = %(here)s)::int
  FROM this_database d, known_tenants() t LEFT JOIN tenant_move m USING (tenant_digest, moves)
"""
# A suspended main sends no confirmations, and a running one sends one a minute. Null: the database was not suspended.
_SILENT_SINCE = """
SELECT greatest(clock_timestamp() - interval '2 minutes', suspended_at + interval '10 seconds')
  FROM epoch WHERE number = %s AND (suspended_at IS NOT NULL OR identity <> database_identity())
"""
_WAY_OUT = "If it is gone for good, or this is a copy for staging, add `--without {}`."


@dataclass(frozen=True)
class Place:
    """One shard's record of a tenant: which shard it lives on, and how many times it has moved between shards."""

    tenant_id: str
    label: str
    lives_in: str
    moves: int


def learn(*, using: str, epoch: Epoch) -> list[str]:
    """Update a restored shard's tenant locations, users and permissions from the other shards.

    Return the lines to print. Raises CommandError.
    """
    try:
        with session_of(using) as here, ExitStack() as stack:
            if not shards.is_sharded() and not here.value("SELECT EXISTS (TABLE parcel_key)"):
                return []
            without = set(here.value("SELECT string_to_array(current_setting('fencewatch.without', true), ' ')") or ())
            others = [_open(stack, here, name) for name in _names(here, without)]
            if here.name == MAIN and epoch.kind == "lossy":
                _require_no_other_main(others, since=here.value(_SILENT_SINCE, epoch.number - 1))
            lines = _place_tenants(here, others)
            for other in others:
                here.run("SELECT take_content(%s::jsonb, true)", other.value("SELECT parcel_content()::text"))
            here.run("SELECT raise_version()")  # to publish what changed on main while it was suspended
    except NotMoved as error:
        raise CommandError(f"nothing was changed: {error}") from None
    except psycopg.Error as error:  # its message may quote ids
        raise CommandError(
            f"nothing was changed: a database refused a step ({type(error).__name__}). Run `fencewatch doctor`."
        ) from None
    if others:
        names = ", ".join(other.name for other in others)
        lines.insert(0, f"Users, permissions, job types, holds and tenant locations are synced from {names}.")
    if without:
        lines.append(
            f"Not asked: {', '.join(sorted(without))}. A tenant that has moved there since the backup now runs here"
            " too. Take it out of FENCEWATCH_OTHER_DATABASES before you start any program."
        )
    return lines


def _names(here: Session, without: set[str]) -> list[str]:
    """Return the names of all shards except `here` and those in `without`.

    Raise NotMoved if `here` refers to another shard that is neither in the settings nor in `without`.
    """
    # No shard may be overlooked, because tenants may have moved to it.
    named = here.run("SELECT DISTINCT unnest(has_left || lives_in || leaves_for) FROM tenant")
    if unknown := {name for (name,) in named if name} - {*shards.names(), *without, here.name}:
        raise NotMoved(f"FENCEWATCH_OTHER_DATABASES lacks {min(unknown)}. Add it. {_WAY_OUT.format(min(unknown))}")
    if not shards.is_sharded() and not without:
        raise NotMoved(
            "this is one of several databases, but FENCEWATCH_OTHER_DATABASES is not set. Set it. If the others are"
            " gone for good, or this is a copy for staging, name each with `--without NAME`."
        )
    return [name for name in shards.names() if name != here.name and name not in without]


def _open(stack: ExitStack, here: Session, name: str) -> Session:
    try:
        other = stack.enter_context(session(name))
    except psycopg.OperationalError:
        raise NotMoved(
            f"the database {name} does not answer, and tenants may have moved there since the backup. Bring it back,"
            f" and run this again. {_WAY_OUT.format(name)}"
        ) from None
    if not other.value("SELECT to_regproc('parcel_content') IS NOT NULL"):
        raise NotMoved(f"the database {name} has an older version. Run `fencewatch migrate`.")
    key, namespace = "SELECT inner_pad, outer_pad FROM parcel_key", "SELECT namespace FROM key_namespace"
    theirs = other.run(key).fetchone()
    if theirs and not here.value(key) and here.value(namespace) == other.value(namespace):
        here.run("SELECT begin_sharing(%s, %s)", *theirs)  # the backup predates `fencewatch database add`
        here.run("UPDATE decided SET version = 0")
    if not theirs or theirs != here.run(key).fetchone():
        raise NotMoved(
            f"the database {name} is not of this installation. Correct its DSN, or restore it first."
            f" {_WAY_OUT.format(name)}"
        )
    other.lock_out_other_movers()  # so that no earlier mover can still commit there
    return other


def _require_no_other_main(others: list[Session], *, since: object) -> None:
    for other in others:
        if other.value("SELECT confirmed_at > %s FROM decided", since):
            raise NotMoved(
                f"{other.name} has just heard from another database that is called main. If that is the old server,"
                " stop it, and run this again in two minutes. If this is a copy for staging, remove"
                " FENCEWATCH_OTHER_DATABASES, and name each database with `--without NAME`."
            )


def _place_tenants(here: Session, others: list[Session]) -> list[str]:
    newest: dict[bytes, Place] = {}
    for other in others:
        for digest, *said in other.connection.execute(_PLACES, {"here": here.name}):
            newest[digest] = max(newest.get(digest, Place(*said)), Place(*said), key=lambda place: place.moves)
    erased = {digest for other in others for (digest,) in other.run("SELECT tenant_digest FROM erased_tenant")}
    own = here.run("SELECT tenant_digest, tenant_id, lives_in, moves, erased_since IS NULL FROM tenant").fetchall()
    lines = []
    for digest, tenant_id, lives_in, moves, is_whole in own:
        place = newest.pop(digest, None)
        if digest in erased and lives_in is None and is_whole:
            _erase(here.about(tenant_id), with_pointer=others[0].name)
            lines.append(f"The tenant {show(digest, prefix='tn')} was erased since the backup, and is erased again.")
        elif digest in erased or place is None or place.moves <= moves:
            continue
        elif place.lives_in != here.name and lives_in is None:
            _give_up(here.about(tenant_id), to=place.lives_in, moves=place.moves)
            lines.append(
                f"The tenant {show(digest, prefix='tn')} has moved to {place.lives_in}. Nothing of it runs here. To"
                f" remove its old items: fencewatch tenant move TENANT --to {place.lives_in} --reason WHY. Its old rows"
                " in your own tables stay."
            )
        elif place.lives_in == here.name and lives_in is None:  # it left, and came back
            left = [other.name for other in others]
            here.run("UPDATE tenant SET moves = %s, has_left = %s WHERE tenant_id = %s", place.moves, left, tenant_id)
        elif place.lives_in == here.name:
            newest[digest] = place
    lost = {digest: place for digest, place in newest.items() if place.lives_in == here.name and digest not in erased}
    if lost:  # an earlier sync bundle skipped the roles in a tenant that was unknown here, so force a resync
        here.run("UPDATE decided SET version = version - 1")
    return lines + [_mark_lost(here, digest, place) for digest, place in lost.items()]


def _give_up(here: Session, *, to: str, moves: int) -> None:
    """Record on the restored shard `here` that a tenant has since moved to `to`, and take its rows out of use.

    The tenant counts as under a legal hold, which prevents erasure, until its new shard reports otherwise.
    """
    here.run(
        "INSERT INTO tenant_move (tenant_digest, to_database, moves)"
        f" SELECT tenant_digest, %s, moves FROM tenant WHERE {BY_ID}"
        " ON CONFLICT (tenant_digest) DO UPDATE SET to_database = excluded.to_database",
        to,
    )
    here.run(
        "UPDATE tenant SET lives_in = %s, leaves_for = %s, moves = %s, held_elsewhere = true,"
        f" hold_told_at = clock_timestamp() WHERE {BY_ID}",
        *(to, to, moves),
    )
    staged_rows.set_aside(here, ())
    here.enter("move_out", to=to, restored=True)


def _erase(here: Session, *, with_pointer: str) -> None:
    """Erase a tenant from the shard `here` again, after a database restore brought its erased data back."""
    _give_up(here, to=with_pointer, moves=0)  # marking the tenant as moved permits the deletes
    staged_rows.remove_leftovers(here)
    while not here.value(f"SELECT erase_traces(NULL, {DIGEST}, '{{}}', true)"):
        pass
    staged_rows.end(here)
    here.run(f"UPDATE tenant SET erased_since = clock_timestamp() WHERE {BY_ID}")
    here.run("SELECT forget_tenant(current_setting('fencewatch.moves'))")


def _mark_lost(here: Session, digest: bytes, place: Place) -> str:
    here.run(
        "INSERT INTO tenant (tenant_id, tenant_digest, label, lives_in, moves) VALUES (%s, %s, %s, %s, %s)"
        " ON CONFLICT (tenant_id) DO UPDATE SET lives_in = excluded.lives_in, moves = excluded.moves",
        *(place.tenant_id, digest, place.label, here.name, place.moves),
    )
    here.about(place.tenant_id).enter("tenant_lost")
    return (
        f"The tenant {show(digest, prefix='tn')} came here after the backup, so it now lives in no database, and its"
        " work is refused. Restore a later backup, or see `fencewatch tenant recover --help`."
    )
