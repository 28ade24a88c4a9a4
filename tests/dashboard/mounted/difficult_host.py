"""Files for a host project whose every choice differs from the dashboard's, or collides with one of its names."""

SETTINGS = """
DEBUG, ALLOWED_HOSTS = False, ["127.0.0.1"]
LANGUAGE_CODE, TIME_ZONE, USE_TZ, USE_THOUSAND_SEPARATOR = "de", "Asia/Kolkata", False, True
APPEND_SLASH, CSRF_USE_SESSIONS, MESSAGE_LEVEL, MESSAGE_TAGS = False, True, 50, {25: "of-host"}
X_FRAME_OPTIONS, FORM_RENDERER = "SAMEORIGIN", "django.forms.renderers.TemplatesSetting"
SECURE_CSP = SECURE_CSP_REPORT_ONLY = {"default-src": ["https://cdn.example"]}
MIDDLEWARE += [
    "django.contrib.auth.middleware.LoginRequiredMiddleware",
    "django.middleware.locale.LocaleMiddleware",
    "django.middleware.csp.ContentSecurityPolicyMiddleware",
    "mysite.own.impersonate_and_note_what_is_left",
]
TEMPLATES[0]["DIRS"] = [BASE_DIR / "templates"]
TEMPLATES[0]["OPTIONS"]["string_if_invalid"] = "OF THE HOST"
DATABASES["default"]["ATOMIC_REQUESTS"] = True
DATABASES["accounts"] = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
DATABASE_ROUTERS = ["mysite.own.Router"]
DJANGO_TABLES2_TEMPLATE = "404.html"
LOGGING = {"version": 1, "handlers": {"h": {"class": "logging.StreamHandler"}}, "root": {"handlers": ["h"]}}
"""
TEMPLATES = ("404.html", "500.html", "403_csrf.html", "dashboard/common/frame.html", "django/forms/widgets/select.html")
OWN = """
import json, logging, os

import celery, structlog
from django.apps import apps
from django.conf import settings
from django.contrib.auth.decorators import login_not_required
from django.core.cache import cache
from django.db import connections, router
from django.http import JsonResponse
from django.template import engines
from django.urls import converters, register_converter, reverse
from django.utils import timezone, translation

app = celery.Celery("of the host")
register_converter(converters.IntConverter, "digest")


class Router:
    def db_for_read(self, model, **hints):
        assert not model.__module__.startswith("fencewatch"), model

    db_for_write = db_for_read


def impersonate_and_note_what_is_left(get_response):
    def middleware(request):
        if name := request.headers.get("Impersonate"):
            request.user = apps.get_model("auth.User").objects.get(username=name)
        response = get_response(request)
        left = [translation.get_language(), timezone.get_current_timezone_name(), reverse("work"), str(request.user)]
        left += [connections["accounts"].vendor, structlog.contextvars.get_contextvars()]
        response["Left"] = json.dumps(left)
        return response

    return middleware


def state():
    engine = engines["django"].engine
    loggers = [logging.root, *map(logging.getLogger, ["django", "django.request", "celery", "fencewatch"])]
    found = {name: getattr(settings, name) for name in dir(settings) if name.isupper()} | {
        "environment": dict(os.environ),
        "aliases": list(connections),
        "routers": router.routers,
        "models": apps.get_models(),
        "templates": (engine.dirs, sorted(engine.libraries), engine.builtins),
        "digest converter": type(converters.get_converters()["digest"]),
        "converters": sorted(converters.get_converters().keys() - {"uuidstr"}),  # django-ninja registers that one
        "logging": [(one.level, one.handlers, one.filters, one.propagate) for one in loggers],
        "structlog": structlog.is_configured(),
        "celery": (celery.current_app.main, celery._state.default_app, sorted(app.tasks), app.conf.broker_url),
        "cache": list(cache._cache),
    }
    return {name: repr(value) for name, value in found.items()}


BEFORE = state()  # before `fencewatch.urls` is imported


@login_not_required
def changes(request):
    now = state()
    names = now.keys() | BEFORE.keys()
    return JsonResponse({name: [BEFORE.get(name), now.get(name)] for name in names if BEFORE.get(name) != now.get(name)})
"""
URLS = """
from django.urls import reverse
from mysite import own

urlpatterns += [path("changes/", own.changes), path("own-work/", own.changes, name="work")]
urlpatterns += [path("links/", lambda request: own.JsonResponse({"item": reverse("fencewatch:item", args=["ab12"])}))]
"""
