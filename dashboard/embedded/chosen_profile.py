"""Chooses the profile of a start: the one that --profile names, or else the stored one, read again from its source."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from fencewatch.dashboard.embedded.serving import Say
from fencewatch.workitems.mirror.profiles.mistakes import check_profile
from fencewatch.workitems.mirror.profiles.profile_file import built_in_names, read_profile
from fencewatch.workitems.mirror.table.catalog import describe
from fencewatch.workitems.mirror.table.connection import CannotWatch, Reads
from fencewatch.workitems.mirror.table.names import Names
from fencewatch.workitems.mirror.table.profile import Description, Mistake, Profile
from fencewatch.workitems.mirror.table.table import Table


@dataclass(frozen=True, kw_only=True)
class Chosen:
    """A profile under --table and --time-zone, with the mistakes of its file."""

    profile: Profile
    mistakes: Sequence[Mistake] = ()
    kept_table: str = ""  # of an earlier start. It overrides the profile's for as long as it exists
    is_file_missing: bool = False
    accepted: Mapping[str, str] = field(default_factory=dict)  # the stored profile's `[read]`

    def check(self, source: Reads, *, acts: bool, say: Say) -> Table:
        """Inspect the table. Raises CannotWatch or psycopg.Error."""
        profile = self.profile
        if self.is_file_missing:
            say(f"{profile.source} is missing, so the profile of the last start is used.")
        if self.kept_table and describe(source, self.kept_table):
            if not is_spelling(profile.table, of=self.kept_table):
                say(f"The profile names {profile.table}, but the table stays {self.kept_table}. --table changes it.")
            profile = replace(profile, table=self.kept_table)
        return check_profile(source, profile, self.mistakes, acts=acts, accepted=self.accepted)

    def changes(self, stored: Description) -> bool:
        """Return whether the user has changed `stored`, as far as can be told without the team's database."""
        profile = self.profile
        if self.mistakes or not isinstance(stored, Profile) or profile.time_zone != stored.time_zone:
            return True
        is_same_built_in = profile.source == stored.source and profile.source in built_in_names()
        as_stored = [replace(profile, table=stored.table).for_schema(is_known=known) for known in (True, False)]
        is_same = is_same_built_in or stored in as_stored
        return not (is_same and is_spelling(self.kept_table or profile.table, of=stored.table))


def choose(option: str, names: Names, stored: Description | None, *, folder: Path) -> Chosen | None:
    """Return the profile for --profile and the flags `names`, or None if none is given or stored. Raises CannotWatch.

    A stored path is relative to the installation's `folder` if it was given there, so that the folder stays movable.
    """
    earlier = stored if isinstance(stored, Profile) else None
    source = option or (earlier.source if earlier else "")
    if earlier and source == earlier.source and _is_shadowed(earlier) and (not option or (folder / source).is_file()):
        source = f"./{source}"
        earlier = replace(earlier, source=source)
    if not source:
        return None
    if names.columns or names.states:
        raise CannotWatch(
            f"--column and --state do not apply, because the profile {source} says how the table is read. Change its"
            " [read] section instead" + f', in a file with extends = "{source}"' * (source in built_in_names()) + "."
        )
    path = source
    if source not in built_in_names() and folder.absolute() != Path.cwd():
        source = os.path.abspath(option) if option else source
        path = str(folder / source)
    is_missing = not option and source not in built_in_names() and not os.path.exists(path)
    profile, mistakes = (earlier, []) if earlier and is_missing else read_profile(path)
    kept = ""
    if (
        stored
        and not names.table
        and ((earlier and earlier.source == source) or is_spelling(profile.table, of=stored.table))
    ):
        kept = stored.table
    zone = names.time_zone or (stored.time_zone if stored else "") or profile.time_zone
    # A profile without its library was stored by a release that wrote to any schema.
    was_allowed = earlier is not None and (earlier.allows_unknown_schema or not earlier.library)
    profile = replace(profile, allows_unknown_schema=bool(option) or was_allowed)
    is_named = bool(option) or (earlier is not None and earlier.allows_untested_worker)
    if is_named and profile.library and not profile.library.is_worker_tested:
        profile = replace(profile, allows_untested_worker=True)
    return Chosen(
        profile=replace(profile, table=names.table or profile.table or kept, time_zone=zone, source=source),
        mistakes=[one for one in mistakes if one.key != "table" or not (names.table or kept)],
        kept_table=kept,
        is_file_missing=is_missing,
        accepted=earlier.read if earlier else {},
    )


def _is_shadowed(stored: Profile) -> bool:
    """Return whether a profile was read from a file whose name a built-in profile has got since."""
    # Data format 4 stored its only built-in profile without a library.
    built_in = stored.library.name if stored.library else "procrastinate"
    return stored.source in built_in_names() and stored.source != built_in


def is_spelling(table: str, *, of: str) -> bool:
    """Return whether `table` is the full name `of`, apart from its schema and its quotes."""
    return table.replace('"', "") in [one.replace('"', "") for one in (of, of.partition(".")[2])]
