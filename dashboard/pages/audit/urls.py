from django.urls import path

from fencewatch.dashboard.pages.audit import rights, views
from fencewatch.dashboard.pages.audit.forms import TIMES
from fencewatch.dashboard.pages.common.time_filters import times_in_utc
from fencewatch.dashboard.routing.access import Access, allow

urlpatterns = allow(
    Access.STAFF,
    path("audit/", times_in_utc(views.log, *TIMES), name="audit"),
    path("audit/export/", views.export, name="audit-export"),
    path("audit/rights/", rights.rights_page, name="rights"),
    path("audit/<entry:entry_id>/", views.entry_page, name="entry"),
    path("audit/<entry:entry_id>/proof/", views.proof, name="entry-proof"),
)
