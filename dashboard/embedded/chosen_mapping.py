"""The checks of a mapping that its table accepts: the zone of its timestamps, and the names that it leaves out."""

import shlex
from collections.abc import Sequence

from fencewatch.workitems.mirror.profiles.drafting.draft_file import printable
from fencewatch.workitems.mirror.profiles.drafting.look_alikes import LookAlike, look_alikes
from fencewatch.workitems.mirror.table.connection import CannotWatch, Reads
from fencewatch.workitems.mirror.table.table import Table
from fencewatch.workitems.states import State

_IS_UTC = "SELECT '2030-01-01'::timestamptz = '2030-01-01Z' AND '2030-07-01'::timestamptz = '2030-07-01Z'"


class NamesLeftOut(CannotWatch):
    """The table seems to have other names for columns or states that its mapping lacks."""


def check_names(source: Reads, table: Table, *, acts: bool, is_given: bool) -> list[str]:
    """Return a warning about the names that a mapping seems to leave out. Raises NamesLeftOut or psycopg.Error.

    A table is refused if its finished rows would look unfinished. With `acts`, it is also refused if a redrive would write a
    state that no worker claims, or if a usual name is only spelled differently. Unless the user has given a mapping, every
    look-alike is then a cause, because nobody has checked the table's names.
    """
    found = look_alikes(source, table.mapped) if table.mapped else []
    if not found:
        return []
    harms_actions = not is_given or any(one.usual == State.QUEUED or one.is_same_word for one in found)
    if any(one.usual == State.SUCCEEDED for one in found) or (acts and harms_actions):
        raise NamesLeftOut(_advice(table, found))
    return [f"Warning: {_advice(table, found)}"]


def require_time_zone(source: Reads, table: Table) -> None:
    """Refuse a timestamp without a zone, unless --time-zone names one or the session has UTC. Raises CannotWatch."""
    columns = table.without_zone(" ".join(table.profile.read.values()))
    if columns and not table.profile.time_zone and source.read(_IS_UTC) != [(True,)]:
        ((zone,),) = source.read("SHOW TimeZone")
        raise CannotWatch(
            f"the column {columns[0]} has no time zone. Most frameworks store UTC: if yours does, add --time-zone UTC. If your"
            f" workers store the session's time, as now() does, add --time-zone {zone}."
        )


def _advice(table: Table, found: Sequence[LookAlike]) -> str:
    sentences = [f"{table.name} has names that are not mapped: {', '.join(one.yours for one in found)}."]
    if options := [word for one in found if one.usual for word in (one.option, f"{one.usual}={one.yours}")]:
        sentences.append(f"If they mean what they seem to, add `{shlex.join(options)}`.")
    if any(one.option == "--column" for one in found):
        sentences.append("To leave a column out, write --column NAME= with nothing after it.")
    if failed := [one.yours for one in found if not one.usual]:
        sentences.append(f"A row that is {failed[0]} is unknown if it may have acted, and otherwise failed_terminal.")
    return printable(" ".join(sentences))
