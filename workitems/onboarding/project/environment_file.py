"""The file `fencewatch.env`: what `fencewatch setup` wrote down for the other commands, with passwords and keys."""

import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from django.core.exceptions import ImproperlyConfigured

from fencewatch.workitems.conf.private_file import BadFile, read_private
from fencewatch.workitems.onboarding.project.environment_lines import (
    HEADING,
    MAX_BYTES,
    PREFIX,
    Line,
    is_earlier_heading,
    lines_of,
    spelled,
    variables_of,
)
from fencewatch.workitems.text.files import BadText

NAME = "fencewatch.env"
# The secrets that each of these processes gets. All other commands are for administrators, and get every one.
_SECRETS_OF = {
    # A worker gives up the owner's address once it has told the database of its jobs.
    "worker": ("WORKER_DATABASE_URL", "RECONCILER_DATABASE_URL", "KEEPER_DATABASE_URL", "OWNER_DATABASE_URL"),
    "keeper": ("KEEPER_DATABASE_URL",),
    "keeper with job types": ("KEEPER_DATABASE_URL", "RECONCILER_DATABASE_URL", "OWNER_DATABASE_URL"),  # likewise
    "shadow": ("KEEPER_DATABASE_URL",),
    "intake": ("INTAKE_DATABASE_URL",),
    "pages": ("WEB_DATABASE_URL", "ACCOUNTS_DATABASE_URL", "SECRET_KEY", "CONTEXT_KEY", "METRICS_TOKEN"),
}


def path() -> Path:
    """Where the file is: where the variable FENCEWATCH_ENV_FILE says, or in the current folder."""
    return Path(os.environ.get("FENCEWATCH_ENV_FILE") or NAME)


def read() -> dict[str, str]:
    """The variables of the file, by name; none if there is no file.

    Raises: ImproperlyConfigured, which names the file and the line.
    """
    try:
        return variables_of(_text())
    except (BadFile, BadText) as error:
        raise ImproperlyConfigured(f"{path()} {error}") from None


def _text() -> str:
    return read_private(path(), most_bytes=MAX_BYTES) if path().exists() else ""


def load(*, process: str = "") -> None:
    """Set the environment variables of the file. A variable that is set already keeps its value.

    `fencewatch setup` reads the file itself, because it may be that of another project.
    """
    if process == "setup":
        return
    for name, value in needed_by(process, read()).items():
        os.environ.setdefault(name, value)


def keeper_process(arguments: Sequence[str] = ()) -> str:
    """The name of a keeper with these arguments, for `load` and `needed_by`."""
    has_file = any(word.startswith("--j") for word in arguments) or "FENCEWATCH_JOB_TYPES" in read() | os.environ
    return "keeper with job types" if has_file else "keeper"


def needed_by(process: str, variables: Mapping[str, str]) -> dict[str, str]:
    """These variables without the secrets that this process does not need."""
    if process not in _SECRETS_OF:
        return dict(variables)
    needed = {f"FENCEWATCH_{name}" for name in _SECRETS_OF[process]}
    is_secret = re.compile("FENCEWATCH_.*(DATABASE_URL|_KEY|METRICS_TOKEN)").fullmatch
    return {name: value for name, value in variables.items() if name in needed or not is_secret(name)}


def can_hold(value: str) -> bool:
    """True if a line of the file can hold this value."""
    return not re.search(r"[\n\r\0\ud800-\udfff]", value)


def write(variables: Mapping[str, str]) -> None:
    """Write the file so that only this user can read it. The old content stays until the new one is complete.

    Comments and other programs' variables stay. So does a line whose value stays: the previous release may read it.
    Raises: ImproperlyConfigured.
    """
    if unfit := [name for name, value in variables.items() if not can_hold(value)]:
        raise ImproperlyConfigured(f"{path()} cannot hold {unfit[0]}, which is not one line of text.")
    known = read()
    lines = list(lines_of(_text() or HEADING))
    renewed = [Line(line.number, HEADING) if is_earlier_heading(line) else line for line in lines]
    staying = {name for name in variables if known.get(name) == variables[name]}
    # A line that stays may need the earlier heading, or refer to a variable that changes.
    gentle = (_changed(one, variables, staying=staying) for one in (renewed, lines))
    text = next((one for one in gentle if _means(one, variables)), _changed(renewed, variables, staying=set()))
    file = path()
    new = file.with_name(f"{file.name}.new")
    new.unlink(missing_ok=True)
    with os.fdopen(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w", encoding="utf-8") as opened:
        opened.write(text)
        opened.flush()
        os.fsync(opened.fileno())
    new.replace(file)


def _changed(lines: Sequence[Line], variables: Mapping[str, str], *, staying: set[str]) -> str:
    there = {line.name for line in lines}
    text = []
    for line in (*lines, *(Line(0, f"{name}=", name) for name in variables if name not in there)):
        if line.name in variables:
            text.append(line if line.name in staying else replace(line, value=spelled(variables[line.name])))
        elif not line.name.startswith(PREFIX):
            text.append(line)
    return "".join(map(str, text))


def _means(text: str, variables: Mapping[str, str]) -> bool:
    try:
        return variables_of(text) == variables
    except BadText:
        return False
