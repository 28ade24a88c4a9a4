"""The rows of the pages about work."""

import hashlib
from functools import partial
from urllib.parse import urlencode

from fencewatch.dashboard.pages.common.action_forms import request_subject, token_for
from tests.factories.actions import WHY, form_values
from tests.factories.items import JOB_TYPE
from tests.factories.provider_files import covering, provider_file
from tests.matrix import subjects
from tests.matrix.rows import ANYBODY, APPROVER, AUDITOR, NOBODY, OPERATOR, STAFF, Row

# Statuses after the permission check: the object is not ready for the action, or an earlier caller has done it.
OR_NOT_NOW = (200, 201, 202, 303, 409, 422)
# These forms come back with their error message, whatever its cause.
OR_INVALID = (403, 404, 422)
# The roles that may perform each action on an item, and the item's state.
ON_ITEMS = {
    "revoke": (OPERATOR, "claimed"),
    "reconcile": (OPERATOR, "unknown"),
    "redrive": (OPERATOR, "unknown"),
    "verdict": (OPERATOR, "unknown"),
    "abandon": (OPERATOR, "unknown"),
    "confirm_exit": (OPERATOR, "unknown"),
    "run_elsewhere": (OPERATOR, "unknown"),
    "run_now": (OPERATOR, "queued"),
    "check": (OPERATOR | APPROVER, "quarantined"),
    "approve": (APPROVER, "quarantined"),
    "replace": (APPROVER, "quarantined"),
    "reject": (APPROVER, "quarantined"),
    "reveal": (OPERATOR | APPROVER, "unknown"),
}
# For each action on a batch: how the batch is prepared, and whether the action is its maker's alone.
ON_BATCHES = {
    "start": ({}, True),
    "agree": ({"after": ("start_batch",), "verb": "verdict", "job_type": subjects.TWO_PERSON_TYPE}, False),
    "decline": ({"after": ("start_batch",), "verb": "verdict", "job_type": subjects.TWO_PERSON_TYPE}, False),
    "pause": ({"after": ("start_batch",)}, False),
    "resume": ({"after": ("start_batch", "pause_batch")}, False),
    "cancel": ({"after": ("start_batch",)}, False),
}
CAUSE = {"state": "unknown", "type": JOB_TYPE}
GROUP = {"type": JOB_TYPE, "because": "unparseable"}


def signed(caller, verb, subject, state="", fence=None, **fields):
    return {"token": token_for(caller.user_id, verb, str(subject), state, fence), "reason": WHY, **fields}


def on_item(verb, *, signs=None, **row):
    """Return the row of an action on an item. `signs` is the name under which a request for it is signed."""
    roles, state = ON_ITEMS.get(verb, (OPERATOR, "unknown"))

    def form(it, caller):
        subject = request_subject(it["digest"], verb) if signs else it["digest"]
        fields = form_values(verb) | {"operation": subjects.unique("new"), "state": it["state"], "fence": it["fence"]}
        return signed(caller, signs or verb, subject, it["state"], it["fence"]) | fields

    about = partial(subjects.item, state=state, **({"job_type": subjects.TWO_PERSON_TYPE} if signs else {}))
    return Row(post=roles, about=about, form=form, passes=OR_NOT_NOW, reveals=verb == "reveal", **row)


def on_request(decision):
    def form(it, caller):
        return signed(caller, decision, it["request_id"], of=it["request_id"])

    mine = {"owned": True, "refusals": OR_INVALID}
    return Row(post=OPERATOR, about=subjects.request, form=form, **(mine if decision == "withdraw" else {}))


def on_batch(word):
    made, owned = ON_BATCHES[word]
    verb = "agree_to_batch" if word == "agree" else f"{word}_batch"

    def form(it, caller):
        return signed(caller, verb, f"{it['batch_id']}/{it['hash']}", hash=it["hash"])

    return Row(post=OPERATOR, about=partial(subjects.batch, **made), form=form, owned=owned)


def on_job_type(verb, roles=OPERATOR, **fields):
    def form(it, caller):
        return signed(caller, verb, subjects.SPARE_TYPE, job_type=subjects.SPARE_TYPE, **form_values(verb), **fields)

    return Row(post=roles, form=form, everywhere=True, passes=OR_NOT_NOW)


def on_cause(verb):
    def form(it, caller):
        return signed(caller, verb, urlencode(CAUSE), **CAUSE, **form_values(verb))

    return Row(post=OPERATOR | APPROVER, form=form, passes=OR_NOT_NOW)


def seen_in_inbox(it, caller):
    named = {"tenant": it["tenant"], "type": JOB_TYPE, "source": "", "because": "", "shown": "1", "until": "2026-01-01"}
    return signed(caller, "see_to", urlencode(named), **named)


def ticked(verb):
    return lambda it, caller: {"verb": verb, "item": f"{it['digest']}:{it['fence']}"}


def in_old_group(verb):
    def form(it, caller):
        return signed(caller, verb, f"group/{urlencode(GROUP)}", item=f"{it['digest']}:{it['fence']}", **GROUP)

    return Row(post=ON_ITEMS[verb][0], about=partial(subjects.item, state="quarantined"), form=form, passes=OR_NOT_NOW)


def export_of_ids(it, caller):
    chosen = {"state": "unknown"}
    return signed(caller, "export_ids", hashlib.sha256(urlencode(chosen).encode()).hexdigest(), format="csv") | chosen


def because(it, caller):
    return {"reason": WHY}


# These pages open for every role that sees work, and show only the work of the caller's tenants.
LISTS = (
    *("/trends/", "/work/", "/inbox/", "/inbox/twins/", "/requests/", "/approvals/", "/batches/", "/job-types/"),
    *("/job-types/job-types.csv", "/readiness/", "/cut-over/", "/shadow/", "/workers/", "/runbooks/", "/data/"),
)
ROWS = {
    **dict.fromkeys(LISTS, Row(get=STAFF)),
    "/": Row(get=STAFF, refusals=(302, 403)),  # an administrator is led to the list of users
    "/alive/": Row(get=ANYBODY),
    "/health/": Row(get=ANYBODY, passes=(200, 503)),
    "/metrics": Row(get=NOBODY),  # it has a token of its own, which is not set here
    "/runbooks/<name>/": Row(get=STAFF, about=lambda place: {"name": "old-snapshot"}),
    "/alarms/": Row(
        get=STAFF,
        post=OPERATOR,
        about=subjects.item,
        form=lambda it, caller: signed(caller, "acknowledge", "", shown=f"{it['digest']}:1"),
        passes=OR_NOT_NOW,
    ),
    "/unlisted/": Row(
        get=STAFF,
        post=OPERATOR,
        form=lambda it, caller: (
            signed(caller, "old_rows", "refund", type="refund", write_off="1") | {"verb": "write_off"}
        ),
        passes=OR_NOT_NOW,
    ),
    "/causes/": Row(get=STAFF, query=urlencode(CAUSE)),
    **{f"/causes/{verb}/": on_cause(verb) for verb in ("take", "assign", "leave")},
    "/work/find/": Row(
        get=STAFF,
        post=STAFF,
        refusals=(400, 403),
        about=subjects.item,
        query="q=<digest>",
        form=lambda it, caller: {"q": it["digest"]},
    ),
    "/work/ids/": Row(
        get=OPERATOR | APPROVER, post=OPERATOR | APPROVER, query="state=unknown", form=export_of_ids, reveals=True
    ),
    "/work/reveal/": Row(
        post=OPERATOR | APPROVER,
        about=subjects.item,
        form=lambda it, caller: {"shown": it["digest"], "reason": WHY},
        others=(302, 405),
        reveals=True,
        reveals_tenant=True,
    ),
    "/work/<digest>/": Row(get=STAFF, about=subjects.item),
    **{f"/work/<digest>/{verb}/": on_item(verb) for verb in ON_ITEMS},
    **{f"/work/<digest>/request/{verb}/": on_item(verb, signs="request") for verb in ON_ITEMS},
    **{f"/work/<digest>/ask/{verb}/": on_item(verb, signs="ask") for verb in ON_ITEMS},
    "/work/<digest>/close-double/": on_item("close_double"),
    **{
        f"/{page}/{word}/": on_request(word)
        for page in ("requests", "approvals")
        for word in ("agree", "decline", "withdraw")
    },
    "/inbox/items/": Row(get=STAFF, query=urlencode(GROUP)),
    "/inbox/check/": Row(
        post=OPERATOR | APPROVER,
        about=partial(subjects.item, state="quarantined"),
        form=lambda it, caller: GROUP | {"item": it["digest"]},
        refusals=(303, 403),
    ),
    **{f"/inbox/items/{verb}/": in_old_group(verb) for verb in ("check", "approve", "reject")},
    "/inbox/mark-as-seen/": Row(post=APPROVER, about=subjects.tenant, form=seen_in_inbox, passes=OR_NOT_NOW),
    "/batches/new/": Row(post=OPERATOR, about=subjects.item, form=ticked("reconcile"), notes_in=("batch",)),
    "/batches/<batch_id>/": Row(get=STAFF, about=partial(subjects.batch, after=("start_batch",))),
    "/batches/<batch_id>/items.csv": Row(get=STAFF, about=partial(subjects.batch, after=("start_batch",))),
    **{f"/batches/<batch_id>/{word}/": on_batch(word) for word in ON_BATCHES},
    "/job-types/hold/": on_job_type("hold"),
    "/job-types/release-hold/": on_job_type("release_hold"),
    # Fencewatch's own queue has no approval rules. tests/mirror/pages/test_approval_rules.py has the roles.
    "/job-types/rule/": Row(post=STAFF, form=because, passes=OR_NOT_NOW),
    "/cut-over/start/": on_job_type("cut_over"),
    "/cut-over/back/": on_job_type("switch_back"),
    "/readiness/confirm/": on_job_type("confirm", OPERATOR | AUDITOR),
    "/readiness/prove/": on_job_type("prove", OPERATOR | AUDITOR),
    "/reports/": Row(
        get=STAFF,
        post=OPERATOR,
        form=lambda it, caller: {"type": JOB_TYPE, "file": provider_file(covering()), "end": "yes"},
    ),
    "/reports/<report>/": Row(get=OPERATOR, post=OPERATOR, about=subjects.report, owned=True, passes=OR_NOT_NOW),
    "/reports/<report>/verdicts/": Row(post=OPERATOR, about=subjects.report, owned=True),
    "/reports/<report>/<finding>.csv": Row(get=OPERATOR, about=subjects.report, owned=True),
    "/data/hold/": Row(
        post=AUDITOR,
        refusals=OR_INVALID,
        about=lambda place: subjects.tenant(place) | subjects.item(place),
        form=lambda it, caller: {"tenant": it["tenant"], "digest": it["digest"], "reason": WHY},
    ),
    "/data/hold/<hold>/lift/": Row(post=AUDITOR, refusals=OR_INVALID, about=subjects.legal_hold, form=because),
    "/data/erase/": Row(
        post=AUDITOR,
        refusals=OR_INVALID,
        about=subjects.tenant,
        form=lambda it, caller: {"tenant": it["tenant"], "whole": "on"},
    ),
    "/data/erasures/<erasure_id>/": Row(get=STAFF, post=STAFF, about=subjects.erasure),
    "/data/erasures/<erasure_id>/record.txt": Row(get=STAFF, about=subjects.erasure),
    "/data/erasures/<erasure_id>/start/": Row(
        post=AUDITOR, refusals=OR_INVALID, about=subjects.erasure, form=because, owned=True, passes=OR_NOT_NOW
    ),
    "/data/erasures/<erasure_id>/agree/": Row(
        post=AUDITOR, refusals=OR_INVALID, about=subjects.erasure, form=because, passes=OR_NOT_NOW
    ),
    "/data/erasures/<erasure_id>/cancel/": Row(post=AUDITOR, refusals=OR_INVALID, about=subjects.erasure),
    "/audit/": Row(get=AUDITOR),
    "/audit/rights/": Row(get=AUDITOR),
    "/audit/export/": Row(post=AUDITOR, form=lambda it, caller: {"format": "csv", "reason": WHY}),
    "/audit/<entry_id>/": Row(get=AUDITOR, about=subjects.entry),
    "/audit/<entry_id>/proof/": Row(get=AUDITOR, about=subjects.entry, passes=OR_NOT_NOW),
    "/audit/reviews/": Row(get=AUDITOR),
    "/audit/reviews/<period>/": Row(get=AUDITOR, about=subjects.period),
    "/audit/reviews/<period>/mark/": Row(
        post=AUDITOR, about=subjects.entry, form=lambda it, caller: {"entry": it["entry_id"], "mark": "fine"}
    ),
    "/audit/reviews/<period>/sign-off/": Row(post=AUDITOR, about=subjects.period, passes=OR_NOT_NOW),
    "/audit/reviews/<period>/bundle/": Row(post=AUDITOR, about=subjects.period, form=because),
}
