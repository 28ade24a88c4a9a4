"""Code that also runs in a host project does not depend on that project's settings."""

import re

from fencewatch.workitems.conf import page_settings, work_settings
from tests.fixtures.processes import ROOT

FOLDERS = ("api", "middleware", "mounted", "pages", "people", "routing", "sharding", "templatetags", "templating")


def test_options_are_not_read_from_djangos_settings() -> None:
    names = "|".join(name for name in vars(page_settings) | vars(work_settings) if name.isupper())
    files = [file for folder in FOLDERS for file in (ROOT / "dashboard" / folder).rglob("*.py")]
    assert len(files) > 100
    assert not {
        (file.name, found) for file in files for found in re.findall(rf"\bsettings\.({names})\b", file.read_text())
    }
