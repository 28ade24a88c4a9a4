"""The base class of the commands that act as a user: their authentication, errors and exit codes."""

import os
import sys
from abc import ABC, abstractmethod
from pathlib import Path
from typing import Any

from django.core.management.base import CommandError
from django.db import OperationalError
from django.utils import timezone

from fencewatch.dashboard.people import tokens
from fencewatch.dashboard.people.access import ReadOnlyToken
from fencewatch.dashboard.people.prompts import ask_secret
from fencewatch.dashboard.people.sign_in import by_password
from fencewatch.dashboard.services.caller import Caller, NotAdmitted, ShardsMissing
from fencewatch.dashboard.services.fan_out import ShardState
from fencewatch.dashboard.services.search import SearchRefused
from fencewatch.dashboard.services.statuses import ABSENT
from fencewatch.workitems.errors import FencewatchError, RightsExpired
from fencewatch.workitems.features.audit.id_export import ExportRefused
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.maintenance.per_shard import selected
from fencewatch.workitems.management.terminal import PlainCommand
from fencewatch.workitems.operations.actions import ActionResult
from fencewatch.workitems.queries.common.cursors import BadCursor
from fencewatch.workitems.queries.common.scope import BadFilter
from fencewatch.workitems.text.files import BadText, read_text
from fencewatch.workitems.text.invisible import plain

MAX_TOKEN_BYTES = 16 * 1024
REFUSED, NOT_FOUND = 4, 6
EXIT = {"applied": 0, "changed": 3, "refused": REFUSED, "busy": 5}
MAY_BE_ELSEWHERE = "It may be in a database that is missing. To go on in one, name it with `fencewatch --in NAME …`."
READ_ONLY = "this token is read-only. To act, make one with `fencewatch token add --scope act`."
FILE_HELP = "a file with your token, instead of FENCEWATCH_TOKEN"
SIGN_IN_HELP = "ask for this user's password and code instead of a token, for a job type that needs a recent sign-in"
AUTH_HELP = (
    "Authenticate with a token from `fencewatch token add`, in FENCEWATCH_TOKEN or a file. Run it on a dashboard host."
)


class UserCommand(PlainCommand, ABC):
    """A command that acts as a user. Subclasses implement `act`, and get the service layer's errors as messages."""

    expected_errors: tuple[type[Exception], ...] = (FencewatchError, BadCursor, BadFilter)

    @abstractmethod
    def act(self, caller: Caller, options: dict[str, Any]) -> int:
        """Do the command's work, and return its exit code."""

    def handle(self, *args: Any, **options: Any) -> None:
        caller = _authenticated(options.get("token_file"), sign_in=options.get("sign_in"))
        try:
            code = self.act(caller, options)
        except ReadOnlyToken:
            raise CommandError(READ_ONLY, returncode=REFUSED) from None
        except (NotAdmitted, SearchRefused, ExportRefused) as error:
            raise CommandError(str(error), returncode=REFUSED) from None
        except ShardsMissing as error:
            raise CommandError(f"{MAY_BE_ELSEWHERE} {metadata_sync.about(error.faults)}") from None
        except RightsExpired as error:
            raise CommandError(metadata_sync.about(caller.missing or {shards.current_shard(): "expired"})) from error
        except OperationalError:
            if not caller.missing:
                raise
            raise CommandError(metadata_sync.about(caller.missing)) from None
        if code:
            sys.exit(code)


def exit_code(answer: ActionResult) -> int:
    """Return the exit code for the result of an operator action."""
    return NOT_FOUND if answer.because in ABSENT else EXIT[answer.outcome]


def require_all(caller: Caller, otherwise: str) -> None:
    """Raise CommandError, with a message that starts with `otherwise`, if a shard has failed to answer."""
    if caller.missing:
        raise CommandError(f"{otherwise} {metadata_sync.about(caller.missing)}")


def _authenticated(token_file: Path | None, *, sign_in: str | None) -> Caller:
    """Sync permissions to all shards, and return the user of the token, or the user `sign_in` after their password."""
    faults = metadata_sync.sync(role="accounts")
    faults = {name: fault for name, fault in faults.items() if name in selected() and fault != "suspended"}
    usable, sharding = [name for name in selected() if name not in faults], None
    if usable and len(selected()) > 1:
        states, more = metadata_sync.survey(role="accounts", with_news=False, among=usable)
        usable, faults = [*states], faults | more
        sharding = ShardState(states=states, unfit=tuple(faults), missing=faults)
    if not usable:
        raise CommandError(metadata_sync.about(faults))
    where: dict[str, Any] = {"sharding": sharding, "seconds": metadata_sync.SECONDS}
    with shards.on_shard(usable[0]):
        if sign_in is None:
            token = _valid_token(token_file)
            return Caller(user_id=token.user_id, username=token.username, token=token, **where)
        user = by_password(username=sign_in, password=ask_secret(f"Password of {sign_in}: "))
    return Caller(user_id=user.pk, username=user.get_username(), signed_in_at=timezone.now().timestamp(), **where)


def _valid_token(file: Path | None) -> tokens.Token:
    """Return the access token that is in `file`, or else in FENCEWATCH_TOKEN. Raise CommandError if invalid."""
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
            "there is no token. Set FENCEWATCH_TOKEN or use --token-file. `fencewatch token add` creates one."
        )
    found = tokens.authenticate(token)
    if found is None:
        raise CommandError(
            "this token is no longer valid. It expired or was revoked, or the password or a role changed. Make a new one"
            " with `fencewatch token add`."
        )
    return found


def _text_of(path: Path) -> str:
    with path.open("rb") as file:  # it may be a pipe from a password manager
        return read_text(file, most_bytes=MAX_TOKEN_BYTES)
