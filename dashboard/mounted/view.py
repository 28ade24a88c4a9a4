"""The one view that a host project sees. It passes each request, with the host's user, on to the dashboard."""

import contextvars
import logging
import threading
from typing import Any, cast

from django.conf import settings
from django.contrib.auth import SESSION_KEY
from django.contrib.auth.decorators import login_not_required
from django.contrib.auth.signals import user_logged_in
from django.core.exceptions import ImproperlyConfigured
from django.db import transaction
from django.dispatch import receiver
from django.http import HttpRequest, HttpResponse, HttpResponseBase
from django.utils import timezone
from django.views.decorators.csrf import csrf_exempt
from django.views.decorators.debug import sensitive_post_parameters, sensitive_variables

from fencewatch.dashboard.mounted import checks, configuration
from fencewatch.workitems.features.project import pairing

log = logging.getLogger(__name__)
_loading = threading.Lock()

SIGNED_IN_AT = "fencewatch_host_signed_in_at"  # in the host's session
NOT_SET_UP = "Fencewatch's dashboard is not set up in this project. `manage.py check` names what is missing.\n"
# Anybody may read these, so only the log names the databases.
REASONS: dict[type[Exception], str] = {
    pairing.WrongDatabase: f"Fencewatch's dashboard is off: {pairing.NOT_OF_INSTALLATION}. The log names both.\n",
    pairing.MixedVariables: "Fencewatch's dashboard is off: its variables lead to two databases. The log names both.\n",
    pairing.Undecided: "Fencewatch's dashboard waits for a database that is unreachable or a standby. Try again.\n",
}


@csrf_exempt  # the dashboard's own middleware checks the token, also in a host that has none
@login_not_required  # each view asks for a session or a bearer token itself
@sensitive_post_parameters()
@sensitive_variables()
def serve(request: HttpRequest, *ignored: Any, fencewatch_path: str, **more: Any) -> HttpResponseBase:
    """Answer a request for the path `fencewatch_path` of the dashboard, or respond with 503 if it is not set up."""
    try:
        checks.require_usable(request)
        mount = configuration.load()
        cast(Any, mount.connections).require_project()
    except (ImproperlyConfigured, pairing.WrongDatabase, pairing.MixedVariables, pairing.Undecided) as error:
        log.error("The dashboard cannot be served: %s", error)
        reason = REASONS.get(type(error), NOT_SET_UP)
        return HttpResponse(reason, "text/plain; charset=utf-8", status=503, headers={"Cache-Control": "no-store"})
    with _loading:  # the routes first, because they keep the pages' path converters out of the host's registry
        from fencewatch.dashboard.mounted import routes  # noqa: F401, I001
        from fencewatch.dashboard.mounted import application

    # In a copy of the context, so that what the dashboard binds for its log lines ends with its part of the request.
    return contextvars.copy_context().run(
        application.answer, request, mount=mount, path=fencewatch_path, signed_in_at_key=SIGNED_IN_AT
    )


for _alias in settings.DATABASES:  # ATOMIC_REQUESTS would hold a transaction of the host open for nothing
    transaction.non_atomic_requests(using=_alias)(serve)


@receiver(user_logged_in)
def _note_sign_in(request: HttpRequest | None, user: Any, **ignored: Any) -> None:
    """Record when this session began, for actions that need a recent sign-in. `last_login` covers all of a user's."""
    session = getattr(request, "session", {})
    if session.get(SESSION_KEY) == user._meta.pk.value_to_string(user):  # token logins send this signal too
        session[SIGNED_IN_AT] = timezone.now().timestamp()
