"""Support for sessions stored by format 1, which name an authentication backend that is no longer configured."""

from typing import Any

from django.contrib.auth import BACKEND_SESSION_KEY

BACKENDS = {"django.contrib.auth.backends.ModelBackend": "fencewatch.dashboard.people.sign_in.LimitedTries"}


def with_new_backend(session: dict[str, Any]) -> dict[str, Any]:
    """Replace a session's old backend name. Keeping that backend configured would bypass the sign-in rate limit."""
    new = BACKENDS.get(session.get(BACKEND_SESSION_KEY, ""))
    return session | {BACKEND_SESSION_KEY: new} if new else session
