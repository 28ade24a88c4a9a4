"""Authentication by a user's personal token."""

from django.http import HttpRequest
from django.views.decorators.debug import sensitive_variables
from structlog.contextvars import bind_contextvars

from fencewatch.dashboard.api.authentication import Bearer, count, insufficient_scope
from fencewatch.dashboard.people import tokens
from fencewatch.dashboard.people.access import ReadOnlyToken


class PersonalToken(Bearer):
    """A user's personal token. All tokens of one user share a rate limit."""

    openapi_description = "A personal token, from the account page or from `fencewatch token add`."

    @sensitive_variables()
    def identify(self, request: HttpRequest, token: str, *, acts: bool) -> tokens.Token | None:
        found = tokens.authenticate(token)
        if found is None:
            return None
        bind_contextvars(user_id=found.user_id)
        count("user", str(found.user_id))
        if acts and not found.may_act:
            raise insufficient_scope(str(ReadOnlyToken()))
        return found
