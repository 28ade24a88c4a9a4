"""The demo's random passwords and keys, generated once and stored in a file that only its owner can read."""

import json
import os
import secrets
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path

from fencewatch.dashboard.embedded.installation import new_password
from fencewatch.demo.company import PEOPLE

ROLES = ("migrator", "web", "accounts", "worker", "reconciler", "keeper", "intake")


@dataclass(frozen=True, kw_only=True, slots=True)
class Keys:
    """The demo's generated passwords (of database roles and dashboard users) and secret keys, from `keys.json`."""

    roles: Mapping[str, str]
    people: Mapping[str, str]
    secret_key: str
    context_key: str
    metrics_token: str = field(default_factory=partial(secrets.token_urlsafe, 32))


def load(*, folder: Path) -> Keys:
    """Load the keys from `folder`, generating them on the first call."""
    path = folder / "keys.json"
    if path.exists():
        stored = json.loads(path.read_text())
        # Add the users and roles that the stored file lacks.
        if added := {one.username: new_password() for one in PEOPLE if one.username not in stored["people"]}:
            stored["people"] |= added
            write_private(path, json.dumps(stored))
        return Keys(**stored | {"roles": {role: secrets.token_hex(16) for role in ROLES} | stored["roles"]})
    keys = Keys(
        roles={role: secrets.token_hex(16) for role in ROLES},
        people={person.username: new_password() for person in PEOPLE},
        secret_key=secrets.token_urlsafe(64),
        context_key=secrets.token_hex(32),
    )
    write_private(path, json.dumps(asdict(keys)))
    return keys


def write_private(path: Path, text: str) -> None:
    """Write a file atomically, so that it is never readable by anyone but its owner."""
    new = path.with_name(path.name + ".new")
    new.unlink(missing_ok=True)
    with os.fdopen(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
        file.write(text)
    new.replace(path)
