"""Token authentication for commands that act as a user, and helpers that find the shard on which to act."""

import os
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from getpass import getpass
from pathlib import Path
from typing import Any

from django.core.management.base import CommandError
from django.utils import timezone

from fencewatch.dashboard.people import tokens
from fencewatch.dashboard.people.access import Person, ReadOnlyToken, TooSlow, operator_context
from fencewatch.dashboard.people.sign_in import by_password
from fencewatch.workitems.cluster.sharding import metadata_sync
from fencewatch.workitems.db import shards
from fencewatch.workitems.errors import RightsExpired
from fencewatch.workitems.maintenance.per_shard import selected
from fencewatch.workitems.models import ItemKey, Tenant
from fencewatch.workitems.queries import find, lists
from fencewatch.workitems.queries.overview import Filters
from fencewatch.workitems.text.files import BadText, read_text
from fencewatch.workitems.text.invisible import plain

MAX_TOKEN_BYTES = 16 * 1024
REFUSED = 4  # the exit code
READ_ONLY = "this token is read-only. To act, make one with `fencewatch token add --scope act`."
FILE_HELP = "a file with your token, instead of FENCEWATCH_TOKEN"
SIGN_IN_HELP = "ask for this user's password and code instead of a token, for a job type that needs a recent sign-in"
AUTH_HELP = (
    "Authenticate with a token from `fencewatch token add`, in FENCEWATCH_TOKEN or a file. Run it on a dashboard host."
)


class Caller:
    """The user whose access token a command was given, with methods that query the shards as that user.

    With `sign_in`, it is the user of that name, who is asked for their password and code.
    The constructor first syncs permissions to all shards. It raises CommandError if that or the authentication fails.
    """

    def __init__(self, token_file: Path | None, *, sign_in: str | None = None) -> None:
        faults = metadata_sync.sync(role="accounts")
        self._faults = {name: fault for name, fault in faults.items() if name in selected() and fault != "suspended"}
        self._databases = [name for name in selected() if name not in self._faults]
        if not self._databases:
            raise CommandError(metadata_sync.about(self._faults))
        with shards.on_shard(self._databases[0]):
            if sign_in is None:
                token = _valid_token(token_file)
                self._who: dict[str, Any] = {"user_id": token.user_id, "username": token.username, "token": token}
            else:
                user = by_password(username=sign_in, password=getpass(f"Password of {sign_in}: "))
                now = timezone.now().timestamp()
                self._who = {"user_id": user.pk, "username": user.get_username(), "signed_in_at": now}

    def _open(self, **options: Any) -> AbstractContextManager[Person]:
        return operator_context(**self._who, **options)

    @contextmanager
    def context(self, *, writes: bool = False) -> Iterator[Person]:
        """Open a transaction limited to the user's tenants. Raise CommandError if the shard's permissions are stale."""
        try:
            with self._open(writes=writes) as person:
                yield person
        except RightsExpired as error:
            raise CommandError(metadata_sync.about({shards.current_shard(): "expired"})) from error
        except ReadOnlyToken:
            raise CommandError(READ_ONLY, returncode=REFUSED) from None

    def query_each[Found](
        self, reads: Callable[[Person], Found], *, writes: bool = False, only_searches: bool = False
    ) -> dict[str, Found]:
        """Call the function `reads` on each reachable shard as the command's user, and return the results by shard."""

        def read() -> list[Found]:
            try:
                with self._open(writes=writes, only_searches=only_searches) as person:
                    return [reads(person)]
            except TooSlow as error:
                raise CommandError(str(error)) from None
            except ReadOnlyToken:
                raise CommandError(READ_ONLY, returncode=REFUSED) from None
            except RightsExpired:
                return []

        if len(selected()) == 1:
            results = shards.ShardResults({shards.current_shard(): read()}, {})
        else:
            results = shards.query_each(read, seconds=metadata_sync.SECONDS, among=self._databases)
        self._faults |= {**results.missing, **{name: "expired" for name, one in results.found.items() if not one}}
        if not any(results.found.values()):
            raise CommandError(metadata_sync.about(self._faults))
        return {name: one[0] for name, one in results.found.items() if one}

    @property
    def shard_count(self) -> int:
        """The number of shards that the command covers, reachable or not."""
        return len(selected())

    def require_all(self, otherwise: str) -> None:
        """Raise CommandError, with a message that starts with `otherwise`, if a shard was unavailable to a query."""
        if self._faults:
            raise CommandError(f"{otherwise} {metadata_sync.about(self._faults)}")

    def where(self, has: Callable[[Person], object]) -> AbstractContextManager[None]:
        """Return a context manager that switches to the shard on which `has(user)` is true.

        If no shard matches, it switches to the first one, where the command then reports "not found". If no shard
        matches and one is unreachable, raise CommandError instead, because the object may be there.
        """
        found = self._having(has)
        if not found:
            self.require_all("It may be in a database that is missing.")
        return shards.on_shard((found or self._databases)[0])

    def where_items(self, filters: Filters) -> AbstractContextManager[None]:
        """Return a context manager that switches to the shard whose items match `filters`.

        Raise CommandError if several shards have matching items, or if a shard is unreachable.
        """
        found = self._having(lambda person: next(lists.digests(person.scope, filters, most=1, step=1), None))
        self.require_all("Not all items can be seen. To go on in one database, name it with `fencewatch --in NAME …`.")
        if len(found) > 1:
            raise CommandError(
                f"such items are in {' and '.join(found)}. Run this once for each: `fencewatch --in {found[0]} …`."
            )
        return shards.on_shard((found or self._databases)[0])

    def _having(self, has: Callable[[Person], object]) -> list[str]:
        if len(selected()) == 1:
            return self._databases
        return [name for name, found in self.query_each(has).items() if found]


def tenant_digest(person: Person, name: str) -> bytes:
    """Return the digest of the tenant with this label or digest. Raise CommandError unless the user sees exactly one."""
    found = person.find_tenant(name)
    if found is None:
        raise CommandError(
            "no tenant that you see has this name, or several have it. `fencewatch tenant list` shows all."
        )
    return found.digest


def has_tenant(digest: bytes) -> bool:
    """Return whether the tenant with this digest lives on the current shard."""
    return Tenant.objects.for_tenants([digest]).filter(lives_in=None).exists()


def has_item(person: Person, digest: bytes) -> bool:
    """Return whether the item with this digest is on the current shard. Rows that a moved tenant left do not count."""
    keys = ItemKey.objects.for_all().filter(op_digest=find.current(person.scope, digest) or digest)
    return any(has_tenant(bytes(key.tenant_digest)) for key in keys)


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
