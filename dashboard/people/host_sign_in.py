"""Authentication against the user table of the host project (see workitems/features/accounts/host_users.py)."""

from typing import Any

from django.contrib.auth import get_user_model
from django.contrib.auth.hashers import check_password
from django.http import HttpRequest
from django.views.decorators.debug import sensitive_variables

from fencewatch.dashboard.people.sign_in import BUSY_SECONDS, LimitedTries, RetryLater
from fencewatch.workitems.features.accounts import host_users
from fencewatch.workitems.features.accounts.passwords import HASHING
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync


class HostAccounts(LimitedTries):
    """A rate-limited authentication backend that verifies the host project's password hashes and never updates them."""

    @sensitive_variables("username", "password", "person")
    def authenticate(
        self, request: HttpRequest | None, username: str | None = None, password: str | None = None, **kwargs: Any
    ) -> Any:
        """Return the user with these credentials, or None. Raises: RetryLater, PeopleUnreadable."""
        if shards.current_shard() != shards.MAIN:
            if metadata_sync.survey(role="accounts", seconds=host_users.SECONDS, among=[shards.MAIN])[1]:
                away = "The database with the accounts does not answer. Try again when it is back."
                raise RetryLater(away, status=503, seconds=BUSY_SECONDS)
            with shards.watched(shards.MAIN):
                user = self.authenticate(request, username=username, password=password)
            if user is not None:
                metadata_sync.sync_pair(shards.MAIN, shards.current_shard())  # a first sign-in creates the user in main
            return user
        # Some column types match several spellings of a name. Rate-limit them all under the stored spelling.
        person = None if username is None else host_users.find(username)
        return super().authenticate(request, username=person.name if person else username, password=password)

    @sensitive_variables("username", "password", "person")
    def check(self, username: str, password: str) -> Any:
        """Verify the password and return the user, or None. Unknown names take as long as known ones."""
        person = host_users.find(username)
        if person is None or "$" not in person.password:  # unknown user, or no usable password
            _matches(password, host_users.any_password_hash())
            return None
        if not _matches(password, person.password) or not person.is_active:
            return None
        return get_user_model().objects.filter(pk=host_users.upsert(person), is_active=True).first()  # or closed

    def get_user(self, user_id: int) -> Any:
        """Return the user for a session or token, or None if the host has deactivated or deleted the account."""
        return super().get_user(user_id) if host_users.refresh(user_id) else None


@sensitive_variables("password", "encoded")
def _matches(password: str, encoded: str) -> bool:
    try:
        with HASHING:
            return check_password(password, encoded)
    except ValueError, ArithmeticError, AssertionError:  # a malformed hash
        return False
