"""Rules for templates, scripts and styles: they obey the content policy and work below any path. Vendor files are unchanged."""

import hashlib
import re
import tomllib
from pathlib import Path

from fencewatch import version
from fencewatch.workitems.conf.abilities import FEATURES, OWN

ROOT = Path(__file__).parents[2]
TEMPLATES = sorted((ROOT / "templates").rglob("*.html"))
SCRIPTS = sorted((ROOT / "static").glob("*.js"))
SHEETS = sorted((ROOT / "static" / "css").glob("*.css"))
VENDOR = ROOT / "static" / "vendor"

FORBIDDEN = {
    "a script inside the page: move it to static/app.js": r"<script(?![^>]*\ssrc=)",
    "a style inside the page: move it to static/css": r"<style|\sstyle\s*=",
    "an event attribute: listen in static/app.js": r"\s(?:on[a-z]+|hx-on[:a-z-]*)\s*=",
    "an address that runs code": r"(?:javascript|js):",
    "a trigger filter, which htmx would evaluate": r"hx-trigger=\"[^\"]*\[",
    "a hard-coded path: use url or static, or the page breaks below a sub-path": r"(?:href|src|action|hx-[a-z]+)=\"/",
    "an address of another host": r"(?:href|src|action|hx-[a-z]+)=\"(?:https?:)?//",
    "a filter that switches escaping off": r"\|\s*safe\b|\bautoescape\b",
}


def matches(pattern: str, paths: list[Path]) -> list[str]:
    """The file and the line of each match."""
    assert paths
    return [
        f"{path.relative_to(ROOT)}:{len(found.string[: found.start() + 1].splitlines())}"
        for path in paths
        for found in re.finditer(pattern, path.read_text())
    ]


def test_a_template_obeys_the_content_policy_and_works_below_any_path() -> None:
    found = [f"{line}: {why}" for why, pattern in FORBIDDEN.items() for line in matches(f"(?i){pattern}", TEMPLATES)]
    assert not found, "\n".join(found)


def test_a_template_asks_what_the_table_can_do_and_not_which_kind_it_is() -> None:
    condition = r"\{% (?:el)?if [^%]*?"
    found = matches(rf"{condition}(?<![\w.\"|:])(?:mirror|watch)(?![\w.\"|])", TEMPLATES)
    # The banner tells the user which of their files to change.
    found += matches(r"mirror\.has_profile", [path for path in TEMPLATES if path.name != "_mirror.html"])
    assert not found, f"ask `can` (workitems/conf/abilities.py) or `mirror.lacks`: {found}"


def test_a_template_asks_only_for_abilities_that_exist() -> None:
    asked = {name for path in TEMPLATES for name in re.findall(r"(?<![\w.])can\.(\w+)", path.read_text())}
    assert asked
    assert asked | {feature.needs for feature in FEATURES} <= set(vars(OWN))


def test_a_script_evaluates_no_code() -> None:
    assert matches(r"\beval\(|new Function|innerHTML|insertAdjacentHTML|document\.write", SCRIPTS) == []


def test_a_script_contains_no_path() -> None:
    found = matches(r"[\"'`]/(?:work|static|sign)", SCRIPTS)
    assert not found, f"take the path from the page: {found}"


def test_only_the_tokens_contain_colours() -> None:
    found = matches(r":[^;\n]*(?:#[0-9a-f]{3,8}\b|rgb|hsl)", SHEETS)
    assert found
    outside = [line for line in found if not line.startswith("static/css/tokens.css:")]
    assert not outside, f"name the colour in tokens.css, for both themes: {outside}"


def test_vendor_files_are_unchanged_and_have_a_licence() -> None:
    listed = dict(reversed(line.split(maxsplit=1)) for line in (VENDOR / "CHECKSUMS").read_text().splitlines())
    present = {str(path.relative_to(VENDOR)) for path in VENDOR.glob("*/*")}
    assert present == set(listed)
    for file, checksum in listed.items():
        assert hashlib.sha256((VENDOR / file).read_bytes()).hexdigest() == checksum, file
    assert all((folder / "LICENSE").exists() for folder in VENDOR.iterdir() if folder.is_dir())


def test_the_version_is_defined_in_one_file() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    assert "version" not in project["project"]
    assert ROOT / project["tool"]["hatch"]["version"]["path"] == Path(version.__file__).resolve()
