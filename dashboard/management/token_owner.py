"""Whose name a command uses: the owner of the token in FENCEWATCH_TOKEN or in a file."""

import os
from pathlib import Path
from typing import Any

from django.core.management.base import CommandError

from fencewatch.dashboard.people import tokens
from fencewatch.workitems.text.files import BadText, read_text
from fencewatch.workitems.text.invisible import plain

MAX_BYTES = 16 * 1024


def person_of(file: Path | None) -> Any:
    """The user whose token this is. Raises: CommandError, which says what to do."""
    try:
        token = plain(os.environ.get("FENCEWATCH_TOKEN", "") if file is None else _text_of(file))
    except OSError as error:
        raise CommandError(f"the token file cannot be read: {error.strerror}.") from None
    except BadText as error:
        raise CommandError(f"the token file {error}") from None
    if len(token.split()) > 1:
        raise CommandError("the token has a space or a second line. Give the token alone.")
    if not token:
        raise CommandError(
            "there is no token. Set FENCEWATCH_TOKEN or use --token-file. `fencewatch token add` makes a token."
        )
    user = tokens.user_of(token)
    if user is None:
        raise CommandError(
            "this token is no longer valid. It expired or was revoked, or the password or a role changed. Make a new one"
            " with `fencewatch token add`."
        )
    return user


def _text_of(path: Path) -> str:
    with path.open("rb") as file:  # it may be a pipe from a password manager
        return read_text(file, most_bytes=MAX_BYTES)
