"""The rows of the HTTP API. Its actions need the same roles as those of the pages."""

from dataclasses import replace
from functools import partial

from tests.factories.actions import WHY, form_values
from tests.factories.items import JOB_TYPE
from tests.matrix import subjects
from tests.matrix.page_rows import ON_BATCHES, ON_ITEMS, OR_INVALID, OR_NOT_NOW
from tests.matrix.rows import ANYBODY, AUDITOR, NOBODY, OPERATOR, READ_TOKEN, STAFF, WEBHOOK_TOKEN, Row

READERS = STAFF | READ_TOKEN
REQUESTED = ("revoke", "reconcile", "redrive", "run_elsewhere", "verdict", "abandon", "approve", "replace", "reject")


def on_item(verb, **item):
    roles, state = ON_ITEMS.get(verb, (OPERATOR, "unknown"))

    def body(it, caller):
        seen = {} if verb == "reveal" else {"state": it["state"], "fence": str(it["fence"])}
        return seen | {"reason": WHY} | ({"effects": 2} if verb == "close_double" else form_values(verb))

    return Row(
        post=roles,
        about=partial(subjects.item, state=state, **item),
        form=body,
        passes=OR_NOT_NOW,
        reveals=verb == "reveal",
    )


def on_batch(word):
    made, owned = ON_BATCHES[word]

    def body(it, caller):
        return {"hash": it["hash"], "reason": WHY} if word in ("start", "agree", "decline") else {}

    return Row(post=OPERATOR, about=partial(subjects.batch, **made), form=body, owned=owned)


def on_request(**row):
    return Row(post=OPERATOR, about=subjects.request, form=lambda it, caller: {"reason": WHY}, **row)


def hold(**more):
    return lambda it, caller: {"job_type": subjects.SPARE_TYPE, "held_until": None, "reason": WHY, **more}


def new_batch(it, caller):
    return {"verb": "reconcile", "items": [{"digest": it["digest"], "state": it["state"], "fence": str(it["fence"])}]}


def settlement(it, caller):
    return {"job_type": JOB_TYPE, "result": "succeeded", "tenant": it["tenant_id"], "key": it["key"]}


started_batch = partial(subjects.batch, after=("start_batch",))
_ROWS = {
    **dict.fromkeys(("items", "causes", "requests", "tenants"), Row(get=READERS)),
    "openapi.json": Row(get=ANYBODY | READ_TOKEN | WEBHOOK_TOKEN),
    "items/find": Row(post=READERS, about=subjects.item, form=lambda it, caller: {"q": it["digest"]}),
    "items/<digest>": Row(get=READERS, about=subjects.item),
    **{f"items/<digest>/{verb.replace('_', '-')}": on_item(verb) for verb in ON_ITEMS},
    "items/<digest>/close-double": on_item("close_double"),
    **{
        f"items/<digest>/{verb.replace('_', '-')}/request": on_item(verb, job_type=subjects.TWO_PERSON_TYPE)
        for verb in REQUESTED
    },
    "causes/<cause>": Row(get=READERS, about=subjects.cause),
    "audit-entries": Row(get=AUDITOR | READ_TOKEN),
    "audit-entries/<entry>": Row(get=AUDITOR | READ_TOKEN, about=subjects.entry),
    "requests/<request_id>": Row(get=READERS, about=subjects.request),
    "requests/<request_id>/agree": on_request(),
    "requests/<request_id>/decline": on_request(),
    "requests/<request_id>/withdraw": on_request(owned=True, refusals=OR_INVALID),
    "batches": Row(get=READERS, post=OPERATOR, about=subjects.item, form=new_batch, notes_in=("batch",)),
    "batches/<batch_id>": Row(get=READERS, about=started_batch),
    "batches/<batch_id>/items": Row(get=READERS, about=started_batch),
    **{f"batches/<batch_id>/{word}": on_batch(word) for word in ON_BATCHES},
    "holds": Row(get=READERS, post=OPERATOR, form=hold(hours=1), everywhere=True, passes=OR_NOT_NOW),
    "holds/release": Row(post=OPERATOR, form=hold(), everywhere=True, passes=OR_NOT_NOW),
    "webhooks/settle": Row(post=WEBHOOK_TOKEN, about=subjects.item_by_key, form=settlement, refusals=(401, 403)),
}
ROWS = {f"/api/v1/{path}": replace(row, head=False) for path, row in _ROWS.items()}
ROWS["/api/"] = Row(get=NOBODY, post=NOBODY, others=(404,))
