"""Uncomments a draft's writes, as its user would."""

import re
from dataclasses import replace
from pathlib import Path

from fencewatch.workitems.mirror.profiles.drafting.draft import Draft
from fencewatch.workitems.mirror.profiles.drafting.draft_file import as_toml
from fencewatch.workitems.mirror.profiles.mistakes import check_profile
from fencewatch.workitems.mirror.profiles.profile_file import read_profile
from fencewatch.workitems.mirror.table.connection import Source
from fencewatch.workitems.mirror.table.table import Table


def with_writes(draft: str) -> str:
    """Uncomment each SET list of a draft that is not empty."""
    return re.sub(r'(?m)^# (\w+ = (?!""$))', r"\1", draft)


def uncommented(source: Source, draft: Draft, folder: Path) -> Table:
    """Check the draft's file as written, then with its [write] keys uncommented. Return the table of the latter."""
    text, file = as_toml(draft), folder / "profile.toml"
    for version, lists in ((text, {}), (with_writes(text), draft.profile.write)):
        file.write_text(version)
        profile, mistakes = read_profile(str(file))
        assert (list(profile.write), profile.late_writes) == (list(lists), "accepted")
        table = check_profile(source, replace(profile, time_zone=draft.profile.time_zone), mistakes, acts=True)
    return table
