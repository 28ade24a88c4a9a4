from typing import ClassVar

from django.urls import path, register_converter

from fencewatch.compat import routes
from fencewatch.dashboard.pages.approvals import views as second_person
from fencewatch.dashboard.pages.audit import views as audit
from fencewatch.dashboard.pages.batches import create as new_batch
from fencewatch.dashboard.pages.batches import views as batches
from fencewatch.dashboard.pages.common import rendering
from fencewatch.dashboard.pages.inbox import duplicates, refusals
from fencewatch.dashboard.pages.inbox import views as inbox
from fencewatch.dashboard.pages.job_types import cutover, readiness
from fencewatch.dashboard.pages.job_types import views as job_types
from fencewatch.dashboard.pages.overview import views as overview
from fencewatch.dashboard.pages.reports import views as reports
from fencewatch.dashboard.pages.retention import views as retention
from fencewatch.dashboard.pages.status import metrics, runbooks, shadow, workers
from fencewatch.dashboard.pages.work import actions, double_effects, search, views
from fencewatch.dashboard.routing.actions import post_only
from fencewatch.workitems.verbs import ON_BATCHES, ON_ITEMS, ON_REQUESTS


class Digest:
    """A full digest in an address."""

    regex = "[0-9a-f]{64}"

    def to_python(self, value: str) -> bytes:
        return bytes.fromhex(value)

    def to_url(self, value: bytes | str) -> str:
        return value if isinstance(value, str) else value.hex()


class Verb:
    """A verb that acts on one item."""

    regex = "|".join(verb.code for verb in ON_ITEMS)

    def to_python(self, value: str) -> str:
        return value

    def to_url(self, value: str) -> str:
        return value


class BatchVerb(Verb):
    """A verb that is about a batch. Its address is the first word: `start` for `start_batch`."""

    _codes: ClassVar = {verb.code.partition("_")[0]: verb.code for verb in ON_BATCHES}
    regex = "|".join(_codes)

    def to_python(self, value: str) -> str:
        return str(self._codes[value])

    def to_url(self, value: str) -> str:
        return value.partition("_")[0]


class Decision(Verb):
    """What a person can do with a request: agree, decline or withdraw."""

    regex = "|".join(verb.code for verb in ON_REQUESTS)


class EntryNumber:
    """The number of an entry in the audit log."""

    regex = "[1-9][0-9]{0,17}"

    def to_python(self, value: str) -> int:
        return int(value)

    def to_url(self, value: int) -> str:
        return str(value)


register_converter(Digest, "digest")
register_converter(EntryNumber, "entry")
register_converter(Verb, "verb")
register_converter(BatchVerb, "batch_verb")
register_converter(Decision, "decision")

urlpatterns = [
    *routes.patterns(),
    path("", overview.overview, name="overview"),
    path("causes/take/", overview.take, name="take"),
    path("causes/leave/", overview.leave, name="leave"),
    path("health/", views.health, name="health"),
    path("alive/", views.alive, name="alive"),
    path("metrics", metrics.metrics, name="metrics"),
    path("work/", routes.with_old_filters(views.work), name="work"),
    path("work/find/", search.find, name="find"),
    path("work/<digest:digest>/", views.item, name="item"),
    path("work/<digest:digest>/<verb:verb>/", actions.act, name="act"),
    path("work/<digest:digest>/close-double/", double_effects.close, name="close-double"),
    path("work/<digest:digest>/request/<verb:verb>/", actions.send_request, name="request"),
    path("inbox/", inbox.inbox, name="inbox"),
    path("inbox/mark-as-seen/", refusals.see_to, name="see-to"),
    path("inbox/items/", inbox.group, name="group"),
    path("inbox/twins/", duplicates.twins, name="twins"),
    path("requests/", second_person.requests, name="requests"),
    path("requests/<decision:decision>/", second_person.decide, name="decide"),
    path("reports/", reports.files, name="reports"),
    path("reports/<uuid:report>/", reports.file, name="report"),
    path("reports/<uuid:report>/verdicts/", reports.verdicts, name="report-verdicts"),
    path("reports/<uuid:report>/<slug:finding>.csv", reports.listing, name="report-list"),
    path("batches/", batches.batches, name="batches"),
    path("batches/new/", new_batch.new, name="batch-new"),
    path("batches/<uuid:batch_id>/", batches.batch, name="batch"),
    path("batches/<uuid:batch_id>/items.csv", batches.export, name="batch-export"),
    path("batches/<uuid:batch_id>/<batch_verb:verb>/", batches.decide, name="batch-decide"),
    path("job-types/", job_types.job_types, name="job-types"),
    path("job-types/job-types.csv", job_types.export, name="inventory-export"),
    path("job-types/hold/", job_types.hold, name="hold"),
    path("job-types/release-hold/", job_types.release_hold, name="release_hold"),
    path("readiness/", readiness.board, name="readiness"),
    path("readiness/confirm/", readiness.confirm, name="confirm"),
    path("readiness/prove/", readiness.prove, name="prove"),
    path("cut-over/", cutover.cut_overs, name="cut-overs"),
    path("cut-over/start/", cutover.cut_over, name="cut_over"),
    path("cut-over/back/", cutover.switch_back, name="switch_back"),
    path("workers/", workers.workers, name="workers"),
    path("shadow/", shadow.shadow, name="shadow"),
    path("data/", retention.data, name="data"),
    path("data/hold/", retention.place_hold, name="place-hold"),
    path("data/hold/<entry:hold>/lift/", retention.lift_hold, name="lift-hold"),
    path("data/erase/", retention.preview, name="erase"),
    path("data/erasures/<uuid:erasure_id>/", retention.erasure, name="erasure"),
    path("data/erasures/<uuid:erasure_id>/record.txt", retention.record_file, name="erasure-record"),
    path("data/erasures/<uuid:erasure_id>/start/", retention.start, name="erasure-start"),
    path("data/erasures/<uuid:erasure_id>/agree/", retention.agree, name="erasure-agree"),
    path("data/erasures/<uuid:erasure_id>/cancel/", retention.cancel, name="erasure-cancel"),
    path("runbooks/", runbooks.index, name="runbooks"),
    path("runbooks/<slug:name>/", runbooks.runbook, name="runbook"),
    path("audit/", audit.log, name="audit"),
    path("audit/export/", audit.export, name="audit-export"),
    path("audit/<entry:entry_id>/", audit.entry_page, name="entry"),
    path("audit/<entry:entry_id>/proof/", audit.proof, name="entry-proof"),
    path("sign-in/", views.SignIn.as_view(), name="sign-in"),
    path("sign-out/", post_only(views.SignOut.as_view()), name="sign-out"),
]

handler404 = rendering.missing
handler500 = views.broken
