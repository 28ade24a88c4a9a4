from django.urls import path, register_converter

from fencewatch.dashboard.pages.reviews import views
from fencewatch.dashboard.routing.access import Access, allow
from fencewatch.workitems.features.audit.periods import PATTERN, Period


class PeriodCode:
    """A month such as `2026-11`, or a quarter such as `2026-Q4`."""

    regex = PATTERN

    def to_python(self, value: str) -> Period:
        return Period.parse(value)

    def to_url(self, value: Period | str) -> str:
        return value if isinstance(value, str) else value.code


register_converter(PeriodCode, "period")

urlpatterns = allow(
    Access.STAFF,
    path("audit/reviews/", views.periods, name="reviews"),
    path("audit/reviews/<period:period>/", views.review, name="review"),
    path("audit/reviews/<period:period>/mark/", views.mark, name="review-mark"),
    path("audit/reviews/<period:period>/sign-off/", views.sign_off, name="review-sign-off"),
    path("audit/reviews/<period:period>/bundle/", views.bundle, name="review-bundle"),
)
