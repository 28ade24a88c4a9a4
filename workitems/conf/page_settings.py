"""The dashboard's settings that apply both in `fencewatch web` and mounted in a host project. Read them through options.py."""

from pathlib import Path

from django.core.exceptions import ImproperlyConfigured

from fencewatch.workitems.conf import databases, environment

ROOT = Path(__file__).resolve().parents[2]

# Cookies without Secure, no HSTS, no redirect to https.
INSECURE_HTTP = environment.flag("FENCEWATCH_INSECURE_HTTP", "demo, tests: 1 allows plain http on the loopback address")
# With a pool size of 0 the dashboard keeps no session state, so it works behind a pooler in transaction mode.
POOL_SIZE = environment.number(
    "FENCEWATCH_POOL_SIZE", "dashboard: pool size per role and process; 0 behind PgBouncer", 8, minimum=0, maximum=100
)
REPLICA_LAG_SECONDS = databases.replica_lag_seconds()
SECRET_KEY = environment.text("FENCEWATCH_SECRET_KEY", "dashboard: Django's `SECRET_KEY`, 50 characters or more")
if 0 < len(SECRET_KEY) < 50:
    raise ImproperlyConfigured(
        "FENCEWATCH_SECRET_KEY must have at least 50 characters. Make one with `openssl rand -base64 48`."
    )
METRICS_TOKEN = environment.text(
    "FENCEWATCH_METRICS_TOKEN", "dashboard: bearer token for scraping `/metrics`, 32 characters or more"
)
if METRICS_TOKEN and len(METRICS_TOKEN) < 32:
    raise ImproperlyConfigured(
        "FENCEWATCH_METRICS_TOKEN must have at least 32 characters. Make one with `openssl rand -hex 32`."
    )
URL = environment.address(
    "FENCEWATCH_URL",
    "dashboard, keeper, workers: the dashboard's public URL",
    schemes=("http",) if INSECURE_HTTP else ("https",),
)
TRACE_URL = environment.address(
    "FENCEWATCH_TRACE_URL",
    "dashboard: URL template of a trace in your tracing system, such as `https://traces.example/trace/{trace_id}`",
    schemes=("https", "http") if INSECURE_HTTP else ("https",),
    holds="{trace_id}",
)
_SHARED = environment.number(
    "FENCEWATCH_SHARED_MILLISECONDS", "dashboard: cache lifetime of statistics", 1000, minimum=0, maximum=1000
)
SHARED_SECONDS = _SHARED / 1000
PROXIES = environment.networks(
    "FENCEWATCH_PROXY_ADDRESSES", "dashboard, HTTP intake: IP addresses or networks of trusted proxies", "127.0.0.1,::1"
)
API_REQUESTS_PER_MINUTE = environment.number(
    "FENCEWATCH_API_REQUESTS_PER_MINUTE", "dashboard: each user's rate limit in the HTTP API", 600, maximum=1_000_000
)
