"""The dashboard and the HTTP API for a host project's URLconf: `path("ops/", include("fencewatch.urls"))`.

The first pattern takes every request, and the dashboard's own URLconf resolves the rest of the path. The others exist
for `reverse`, as in `fencewatch:overview`. Nothing of the extra `mount` is imported before the first request.
"""

from django.urls import path, re_path

from fencewatch.dashboard.mounted.checks import CheckedPattern
from fencewatch.dashboard.mounted.view import serve

app_name = "fencewatch"
urlpatterns = [
    CheckedPattern(re_path(r"^(?P<fencewatch_path>[\s\S]*)", serve).pattern, serve),
    path("", serve, name="overview"),
    *(path(f"{name}/", serve, name=name) for name in ("work", "inbox", "requests", "audit", "people", "account")),
    path("work/<slug:digest>/", serve, name="item"),
]
