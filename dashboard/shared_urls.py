"""The routes that `fencewatch web` and a mounted dashboard share. Their views need only the extra `mount`.

The patterns form one flat list, without `include`, because shard routing regroups them by name. Every route declares
with `allow` who may use it, or is refused.
"""

from django.urls import path

from fencewatch.compat import routes
from fencewatch.dashboard.api import urls as api
from fencewatch.dashboard.pages.account import urls as account
from fencewatch.dashboard.pages.approvals import urls as approvals
from fencewatch.dashboard.pages.audit import urls as audit
from fencewatch.dashboard.pages.batches import urls as batches
from fencewatch.dashboard.pages.common.rendering import forbidden, missing
from fencewatch.dashboard.pages.common.time_filters import times_in_utc
from fencewatch.dashboard.pages.inbox import urls as inbox
from fencewatch.dashboard.pages.job_types import urls as job_types
from fencewatch.dashboard.pages.links import urls as links
from fencewatch.dashboard.pages.overview import urls as overview
from fencewatch.dashboard.pages.people import urls as people
from fencewatch.dashboard.pages.reports import urls as reports
from fencewatch.dashboard.pages.retention import urls as retention
from fencewatch.dashboard.pages.reviews import urls as reviews
from fencewatch.dashboard.pages.status import urls as status
from fencewatch.dashboard.pages.status.errors import server_error
from fencewatch.dashboard.pages.trends import urls as trends
from fencewatch.dashboard.pages.work import urls as work
from fencewatch.dashboard.pages.work.filters import TIMES
from fencewatch.dashboard.pages.work.views import work as work_list
from fencewatch.dashboard.routing.access import Access, allow

urlpatterns = [
    *allow(
        Access.STAFF, *routes.patterns()
    ),  # deprecated routes come first, because `reverse` takes the last route of a name
    *allow(Access.STAFF, path("work/", times_in_utc(routes.with_old_filters(work_list), *TIMES), name="work")),
    *overview.urlpatterns,
    *trends.urlpatterns,
    *status.urlpatterns,
    *work.urlpatterns,
    *inbox.urlpatterns,
    *approvals.urlpatterns,
    *reports.urlpatterns,
    *batches.urlpatterns,
    *job_types.urlpatterns,
    *retention.urlpatterns,
    *audit.urlpatterns,
    *reviews.urlpatterns,
    *people.urlpatterns,
    *links.urlpatterns,
    *account.urlpatterns,
    *api.urlpatterns,
]

handler403 = forbidden
handler404 = missing
handler500 = server_error
