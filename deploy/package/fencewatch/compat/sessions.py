"""Support for sessions from the first release, which name an authentication backend that is no longer configured."""

from typing import Any

from django.contrib.auth import BACKEND_SESSION_KEY

BACKENDS = {"django.contrib.auth.backends.ModelBackend": "fencewatch.dashboard.people.sign_in.LimitedTries"}


def with_new_backend(session: dict[str, Any]) -> dict[str, Any]:
    """Return session data with the old authentication backend, which had no rate limit, replaced by the new one."""
    new = BACKENDS.get(session.get(BACKEND_SESSION_KEY, ""))
    return session | {BACKEND_SESSION_KEY: new} if new else session
