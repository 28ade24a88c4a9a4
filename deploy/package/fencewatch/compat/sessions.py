"""Sessions that format 1 stored. Each names the authentication backend that signed its person in."""

from typing import Any

from django.contrib.auth import BACKEND_SESSION_KEY

BACKENDS = {"django.contrib.auth.backends.ModelBackend": "fencewatch.dashboard.people.sign_in.LimitedTries"}


def with_new_backend(session: dict[str, Any]) -> dict[str, Any]:
    """Rename a session's backend. In AUTHENTICATION_BACKENDS, the old one would check passwords without a limit."""
    new = BACKENDS.get(session.get(BACKEND_SESSION_KEY, ""))
    return session | {BACKEND_SESSION_KEY: new} if new else session
