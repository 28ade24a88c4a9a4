"""Django settings, read from environment variables whose descriptions generate docs/reference/configuration.md.

A missing or invalid variable stops the process at start-up. Give each process only the database URLs that it needs:

- dashboard: FENCEWATCH_WEB_DATABASE_URL and FENCEWATCH_ACCOUNTS_DATABASE_URL
- keeper: FENCEWATCH_KEEPER_DATABASE_URL
- workers: FENCEWATCH_WORKER_DATABASE_URL, FENCEWATCH_RECONCILER_DATABASE_URL and FENCEWATCH_KEEPER_DATABASE_URL
- intakes: FENCEWATCH_INTAKE_DATABASE_URL
- migrations and administration: FENCEWATCH_OWNER_DATABASE_URL
"""

import re
import secrets
import sys
from pathlib import Path

from django.conf import global_settings
from django.core.exceptions import ImproperlyConfigured
from django.utils.csp import CSP

from fencewatch.compat import CHECKOUT
from fencewatch.dashboard.celery_settings import *  # noqa: F403
from fencewatch.dashboard.processes import logs
from fencewatch.workitems.conf import databases, environment, oidc
from fencewatch.workitems.conf.page_settings import *  # noqa: F403
from fencewatch.workitems.conf.page_settings import INSECURE_HTTP, POOL_SIZE, ROOT, SECRET_KEY
from fencewatch.workitems.conf.work_settings import *  # noqa: F403
from fencewatch.workitems.conf.work_settings import CONTEXT_KEY, PEOPLE_TABLE

IS_FENCEWATCH = True  # see workitems/conf/options.py
DATABASE = "worker"  # the alias for enqueues: in this project only workers enqueue
if CHECKOUT and str(CHECKOUT) not in sys.path:
    sys.path.append(str(CHECKOUT))  # job modules may be there, and may import `workitems`

DEBUG = environment.flag("FENCEWATCH_DEBUG", "tests: 1 shows Django's debug pages")
DEMO = environment.flag("FENCEWATCH_DEMO", "demo: 1 adds the demo's app")
SERVES_PAGES = bool(environment.text("FENCEWATCH_WEB_DATABASE_URL"))

# Databases: one alias per role
DATABASES = databases.of_all(pool=POOL_SIZE)
DATABASE_ROUTERS = ["fencewatch.workitems.db.tenancy.Router"]
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"

if SERVES_PAGES:
    environment.required("FENCEWATCH_ACCOUNTS_DATABASE_URL", because="the dashboard stores users and sessions with it")

# Secrets and names. Workers and migrations sign nothing, so a random SECRET_KEY is enough for them.
if SERVES_PAGES and not SECRET_KEY:
    raise ImproperlyConfigured(
        "FENCEWATCH_SECRET_KEY must have at least 50 characters. Make one with `openssl rand -base64 48`."
    )
SECRET_KEY = SECRET_KEY or secrets.token_urlsafe(64)
if SERVES_PAGES and CONTEXT_KEY is None:
    raise ImproperlyConfigured("FENCEWATCH_CONTEXT_KEY is missing. Make one with `openssl rand -hex 32`.")
ALLOWED_HOSTS = environment.words("FENCEWATCH_ALLOWED_HOSTS", "dashboard, HTTP intake: host names, comma separated")
if SERVES_PAGES:
    environment.require_host_names(ALLOWED_HOSTS)
FORCE_SCRIPT_NAME = environment.path_prefix("FENCEWATCH_SCRIPT_NAME", "dashboard: URL path prefix behind a proxy")

# Django
INSTALLED_APPS = [
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django.contrib.sessions",
    "django.contrib.messages",
    "django.contrib.staticfiles",
    "django_htmx",
    "django_structlog",
    "django_tables2",
    "fencewatch.workitems",
    "fencewatch.dashboard",
    *(["fencewatch.demo"] if DEMO else []),
]
MIDDLEWARE = [
    "fencewatch.dashboard.middleware.proxy.ProxyHeaders",
    "django.middleware.security.SecurityMiddleware",
    "django.middleware.csp.ContentSecurityPolicyMiddleware",
    "whitenoise.middleware.WhiteNoiseMiddleware",
    "fencewatch.dashboard.middleware.NoStore",
    "fencewatch.dashboard.middleware.api.ApiRequests",
    "fencewatch.dashboard.middleware.time_zone.ViewerZone",
    "fencewatch.dashboard.middleware.shard_routing.AccountsShard",
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.middleware.common.CommonMiddleware",
    "fencewatch.dashboard.middleware.large_forms.LargeFormsNeedSignIn",
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "fencewatch.dashboard.middleware.SessionLimits",
    "django.contrib.messages.middleware.MessageMiddleware",
    "django.middleware.clickjacking.XFrameOptionsMiddleware",
    "django_htmx.middleware.HtmxMiddleware",
    "fencewatch.dashboard.middleware.request_log.RequestLog",
    "fencewatch.dashboard.middleware.access.RouteAccess",
    "fencewatch.dashboard.middleware.second_factor.SecondFactorRequired",
    "fencewatch.dashboard.middleware.replicas.ReplicaPositions",
    "fencewatch.dashboard.middleware.shard_routing.RouteToShard",
    "fencewatch.dashboard.middleware.mirror.NotOnMirror",
    "fencewatch.dashboard.middleware.SlowQueries",
    "fencewatch.dashboard.middleware.MethodNotAllowed",
]
ROOT_URLCONF = "fencewatch.dashboard.urls"
WSGI_APPLICATION = "fencewatch.dashboard.wsgi.application"
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "DIRS": [ROOT / "templates"],
        "APP_DIRS": True,
        "OPTIONS": {
            "context_processors": [
                "django.template.context_processors.request",
                "django.contrib.auth.context_processors.auth",
                "django.contrib.messages.context_processors.messages",
            ]
        },
    }
]
LANGUAGE_CODE = "en-gb"
USE_TZ = True
TIME_ZONE = "UTC"

# Includes the path prefix, because Django adds it only after the first request.
STATIC_URL = f"{FORCE_SCRIPT_NAME or ''}/static/"
STATIC_ROOT = Path(
    environment.text("FENCEWATCH_STATIC_ROOT", "dashboard: output directory of `collectstatic`") or ROOT / "staticfiles"
)
STATICFILES_DIRS = [ROOT / "static"]
STORAGES = {
    "default": {"BACKEND": "django.core.files.storage.FileSystemStorage"},
    "staticfiles": {"BACKEND": "whitenoise.storage.CompressedManifestStaticFilesStorage"},
}

# Users and sessions
LOGIN_URL = "sign-in"
LOGIN_REDIRECT_URL = "overview"
LOGOUT_REDIRECT_URL = "sign-in"
CSRF_FAILURE_VIEW = "fencewatch.dashboard.pages.status.errors.csrf_failure"
AUTHENTICATION_BACKENDS = ["fencewatch.dashboard.people.sign_in.LimitedTries"]
PASSWORD_HASHERS = ["fencewatch.workitems.features.accounts.passwords.OneAtATime"]
_PEOPLE_HASHERS = environment.classes(
    "FENCEWATCH_PEOPLE_HASHERS",
    "dashboard: `PASSWORD_HASHERS` of your project, comma separated, unless they are Django's",
)
if PEOPLE_TABLE:
    AUTHENTICATION_BACKENDS = ["fencewatch.dashboard.people.host_sign_in.HostAccounts"]
    PASSWORD_HASHERS = _PEOPLE_HASHERS or global_settings.PASSWORD_HASHERS
AUTH_PASSWORD_VALIDATORS = [
    {"NAME": "django.contrib.auth.password_validation.UserAttributeSimilarityValidator"},
    {"NAME": "django.contrib.auth.password_validation.MinimumLengthValidator", "OPTIONS": {"min_length": 12}},
    {"NAME": "django.contrib.auth.password_validation.CommonPasswordValidator"},
]
SECOND_FACTOR_ROLES = environment.choices(
    "FENCEWATCH_SECOND_FACTOR_ROLES",
    "dashboard: roles whose users must have a second factor, comma separated",
    among=("viewer", "operator", "approver", "auditor", "administrator"),
)
OIDC, PASSWORDS = oidc.read(insecure_http=INSECURE_HTTP, people_table=PEOPLE_TABLE, serves_pages=SERVES_PAGES)
SESSION_ENGINE = "fencewatch.dashboard.people.sessions"
SESSION_IDLE_SECONDS = 15 * 60
SESSION_ABSOLUTE_SECONDS = 8 * 60 * 60
SESSION_COOKIE_AGE = SESSION_ABSOLUTE_SECONDS

# Security headers and cookies
SECURE_CSP = {
    "default-src": [CSP.NONE],
    "script-src": [CSP.SELF],
    "style-src": [CSP.SELF],
    "img-src": [CSP.SELF],
    "font-src": [CSP.SELF],
    "connect-src": [CSP.SELF],
    "form-action": [CSP.SELF],
    "frame-ancestors": [CSP.NONE],
    "base-uri": [CSP.NONE],
}
SECURE_CONTENT_TYPE_NOSNIFF = True
SECURE_CROSS_ORIGIN_OPENER_POLICY = "same-origin"
SECURE_REFERRER_POLICY = "same-origin"
X_FRAME_OPTIONS = "DENY"
# gunicorn trusts the proxy's scheme header only from FENCEWATCH_PROXY_ADDRESSES. SECURE_PROXY_SSL_HEADER stays unset,
# because Django would trust this header from everybody.
SECURE_SSL_REDIRECT = not INSECURE_HTTP
# Probes come without the proxy. ProxyHeaders also lets these paths be asked for by IP address.
_PREFIX = re.escape(f"{FORCE_SCRIPT_NAME or ''}/".lstrip("/"))
SECURE_REDIRECT_EXEMPT = [rf"^{_PREFIX}(in/[\w-]+/)?(health/?|alive/?|metrics)\Z"]
SECURE_HSTS_SECONDS = 0 if INSECURE_HTTP else 365 * 24 * 60 * 60
SECURE_HSTS_INCLUDE_SUBDOMAINS = SECURE_HSTS_PRELOAD = not INSECURE_HTTP
SESSION_COOKIE_SECURE = CSRF_COOKIE_SECURE = not INSECURE_HTTP
SESSION_COOKIE_HTTPONLY = CSRF_COOKIE_HTTPONLY = True
SESSION_COOKIE_SAMESITE = CSRF_COOKIE_SAMESITE = "Lax"
# __Host- limits a cookie to this host and the path /. Browsers accept it only together with Secure.
SESSION_COOKIE_NAME = "fencewatch_session" if INSECURE_HTTP else "__Host-fencewatch_session"
CSRF_COOKIE_NAME = "fencewatch_csrf" if INSECURE_HTTP else "__Host-fencewatch_csrf"
BROWSER_COOKIE_NAME = "fencewatch_browser" if INSECURE_HTTP else "__Host-fencewatch_browser"
DATA_UPLOAD_MAX_MEMORY_SIZE = 5 * 1024 * 1024  # a payload of 1 MiB, if a form escapes every byte
FILE_UPLOAD_HANDLERS = ["fencewatch.dashboard.pages.common.uploads.AnonymousFileUploadHandler"]
MESSAGE_STORAGE = "django.contrib.messages.storage.session.SessionStorage"

# gunicorn
BIND = environment.text("FENCEWATCH_BIND", "dashboard, HTTP intake: the address or socket that gunicorn binds")
WEB_PROCESSES = environment.number("FENCEWATCH_WEB_PROCESSES", "dashboard, HTTP intake: processes", 2, maximum=64)
WEB_THREADS = environment.number("FENCEWATCH_WEB_THREADS", "dashboard, HTTP intake: threads per process", 8, maximum=64)

# Logging
LOGGING_CONFIG = None
LOGGING = logs.configuration(level=environment.text("FENCEWATCH_LOG_LEVEL", "all: lowest level to log", "INFO"))
logs.configure(LOGGING)
DJANGO_STRUCTLOG_IP_LOGGING_ENABLED = False
DJANGO_STRUCTLOG_CELERY_ENABLED = False
DJANGO_STRUCTLOG_STATUS_4XX_LOG_LEVEL = 20  # logging.INFO, because a refused or missing page is not our error
DJANGO_STRUCTLOG_TRUST_UPSTREAM_REQUEST_ID = False
DJANGO_STRUCTLOG_TRUST_UPSTREAM_CORRELATION_ID = False
