"""The sign-in form, and the views that start and end a session."""

from typing import Any

from django import forms
from django.conf import settings
from django.contrib.auth.forms import AuthenticationForm
from django.contrib.auth.views import LoginView, LogoutView
from django.http import HttpRequest, HttpResponse
from django.urls import reverse

from fencewatch.dashboard.people import sign_in_flow
from fencewatch.dashboard.people.sign_in import RetryLater
from fencewatch.version import __version__
from fencewatch.workitems.text.invisible import hidden_in

ENDED = {
    "idle": "You were signed out after 15 minutes without a click. Sign in to continue.",
    "too-long": "You were signed out after 8 hours. Sign in to continue.",
    "short": "A session from a sign-in link ends after an hour. Sign in to continue.",
    "revoked": "This session was ended from another one, or by an administrator. Sign in to continue.",
    "passwords-off": "Passwords have been switched off. Use single sign-on to continue.",
    "left": "You are signed out.",
}


class SignInForm(AuthenticationForm):
    """The sign-in form. All failures share one message, which prevents account enumeration."""

    error_messages = dict.fromkeys(
        ("invalid_login", "inactive"), "Wrong name or password. Upper and lower case matter."
    )

    def __init__(self, request: HttpRequest | None = None, *args: Any, **kwargs: Any) -> None:
        super().__init__(request, *args, **kwargs)
        self.fields["username"].label = "Name"
        self.fields["username"].widget.attrs["autocapitalize"] = "off"

    def get_invalid_login_error(self) -> forms.ValidationError:
        """Return the error for a failed sign-in. It names any invisible character typed, but reveals no account."""
        if hidden := hidden_in(self.cleaned_data.get("username", "")):
            return forms.ValidationError(f"Wrong name or password. The name has {hidden}.", code="invalid_login")
        return super().get_invalid_login_error()


class SignIn(LoginView):
    """The sign-in page."""

    template_name = "dashboard/sign_in/sign_in.html"
    form_class = SignInForm
    redirect_authenticated_user = True

    def post(self, request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
        """Check the password, or show how long to wait if a rate limit was hit."""
        try:
            return super().post(request, *args, **kwargs)
        except RetryLater as error:
            form = SignInForm(initial={"username": request.POST.get("username", "")})
            context = self.get_context_data(form=form, not_now=error)
            return self.render_to_response(context, status=error.status, headers={"Retry-After": str(error.seconds)})

    def form_valid(self, form: AuthenticationForm) -> HttpResponse:
        """Start the session, or ask for the second factor."""
        return sign_in_flow.start(self.request, form.get_user(), method="password", next_url=self.get_success_url())

    def get_context_data(self, **kwargs: Any) -> dict[str, Any]:
        ended = ENDED.get(self.request.GET.get("ended", ""), "")
        ways = {"has_oidc": settings.OIDC is not None, "has_passwords": settings.PASSWORDS}
        return super().get_context_data(**kwargs) | ways | {"version": __version__, "ended": ended}


class SignOut(LogoutView):
    """The sign-out view. It requires POST, so that a link or image cannot end a session."""

    def get_default_redirect_url(self) -> str:
        return f"{reverse('sign-in')}?ended=left"
