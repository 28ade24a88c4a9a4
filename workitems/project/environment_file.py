"""The file `fencewatch.env`: what `fencewatch setup` wrote down for the other commands, with passwords and keys.

Each line is NAME=value without quotes, so that systemd, Docker and a shell can read it too. Only a list of
databases has spaces, and stands in quotes.
"""

import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from django.core.exceptions import ImproperlyConfigured

from fencewatch.workitems.private_file import BadFile, read_private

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
_LINE = re.compile(r"(FENCEWATCH_[A-Z_]+)=(\S*)")
_LIST = re.compile(r'(FENCEWATCH_(?:OTHER_DATABASES|REPLICAS))="?([^"]*)"?')


def path() -> Path:
    """Where the file is: where the variable FENCEWATCH_ENV_FILE says, or in the current folder."""
    return Path(os.environ.get("FENCEWATCH_ENV_FILE") or NAME)


def read() -> dict[str, str]:
    """The variables of the file, by name; none if there is no file.

    Raises: ImproperlyConfigured, which names the file and the line.
    """
    file = path()
    if not file.exists():
        return {}
    try:
        lines = read_private(file).splitlines()
    except BadFile as error:
        raise ImproperlyConfigured(f"{file} {error}") from None
    found: dict[str, str] = {}
    for number, line in enumerate(lines, start=1):
        if not line.strip() or line.startswith("#"):
            continue
        match = _LIST.fullmatch(line.strip()) or _LINE.fullmatch(line.strip())
        if match is None:
            raise ImproperlyConfigured(f"{file} is wrong in line {number}: each line is FENCEWATCH_NAME=value.")
        found[match[1]] = match[2]
    return found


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


def write(variables: Mapping[str, str]) -> None:
    """Write the file so that only this user can read it. The old content stays until the new one is complete."""
    file = path()
    new = file.with_name(f"{file.name}.new")
    new.unlink(missing_ok=True)
    text = "".join(f'{name}="{value}"\n' if " " in value else f"{name}={value}\n" for name, value in variables.items())
    with os.fdopen(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w", encoding="utf-8") as opened:
        opened.write(f"# Written by `fencewatch setup`. It holds passwords and keys: keep it private.\n{text}")
        opened.flush()
        os.fsync(opened.fileno())
    new.replace(file)
