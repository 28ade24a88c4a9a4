from django.urls import path

from fencewatch.dashboard.pages.job_types import cutover, readiness, rules, views
from fencewatch.dashboard.routing.access import Access, allow

urlpatterns = allow(
    Access.STAFF,
    path("job-types/", views.job_types, name="job-types"),
    path("job-types/job-types.csv", views.export, name="inventory-export"),
    path("job-types/hold/", views.hold, name="hold"),
    path("job-types/release-hold/", views.release_hold, name="release_hold"),
    path("job-types/rule/", rules.change_rule, name="approval-rule"),
    path("readiness/", readiness.board_page, name="readiness"),
    path("readiness/confirm/", readiness.confirm, name="confirm"),
    path("readiness/prove/", readiness.prove, name="prove"),
    path("cut-over/", cutover.cut_overs, name="cut-overs"),
    path("cut-over/start/", cutover.cut_over, name="cut_over"),
    path("cut-over/back/", cutover.switch_back, name="switch_back"),
)
