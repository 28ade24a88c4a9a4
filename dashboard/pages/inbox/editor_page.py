"""The template context of the payload editor: its form, the faults of its text, and the difference from the original."""

import hashlib
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Any

from django.urls import reverse

from fencewatch.dashboard.pages.common.action_forms import (
    INPUTS,
    ActionForm,
    forms_for_item,
    refusal_context,
    wrong_field,
)
from fencewatch.dashboard.pages.common.context import PersonRequest
from fencewatch.dashboard.pages.inbox.payload_changes import changes, pointer
from fencewatch.dashboard.pages.inbox.payload_text import Original
from fencewatch.dashboard.pages.inbox.series import Series
from fencewatch.dashboard.pages.inbox.tables import ChangesTable, DifferencesTable
from fencewatch.dashboard.people.names import names_of
from fencewatch.dashboard.services.actions import ActionReport
from fencewatch.workitems.jobs.payloads import LIMIT_BYTES, LIMIT_FAULTS, JsonSchema, Unparseable, parse, version_of
from fencewatch.workitems.jobs.payloads.json_errors import first_fault
from fencewatch.workitems.jobs.payloads.validator import broken_rules
from fencewatch.workitems.operations import actions, approvals
from fencewatch.workitems.operations.actions import ExpectedState
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.common.payload_checks import schemas_of
from fencewatch.workitems.queries.inbox import inbox
from fencewatch.workitems.queries.inbox.diagnosis import diagnose
from fencewatch.workitems.queries.work.item import Item

_CHANGES_SHOWN = 200
_AROUND = 30  # characters on each side of a syntax error


@dataclass(frozen=True, kw_only=True)
class Editing:
    """The payload editor's form state, and the result of its last submission."""

    texts: Mapping[str, str]
    original: Original = field(default_factory=Original)
    series: Series | None = None
    expected: ExpectedState | None = None  # as the form was sent; None if the editor has just opened
    refused: ActionReport | None = None
    tried: str = "replace"  # the action that was refused
    done: str = ""  # what became of the item before this one
    is_held_back: bool = False  # it was sent before its difference had been shown

    @property
    def body(self) -> bytes:
        """The new payload, as it would be stored."""
        body = INPUTS["payload"].read(self.texts["payload"])
        assert isinstance(body, bytes)
        return body

    @property
    def fingerprint(self) -> str:
        """A hash by which a form says which text its page has compared."""
        return hashlib.sha256(self.body).hexdigest()


def replace_form(item: Item, *, user_id: int) -> tuple[ActionForm | None, str]:
    """Return the form that replaces an item, or None and the reason against it. Call this inside `operator_context`."""
    offers = [offer for offer in actions.offers(item.digest) if offer.verb == "replace"]
    form = next(iter(forms_for_item(item, offers, user_id=user_id)), None)
    if form is None:
        return None, refusal_message(offers[0].because if offers else "no_such_item")
    return (form, "") if form.offered else (None, form.why_not)


def editor_context(request: PersonRequest, item: Item, editing: Editing) -> dict[str, Any]:
    """Build the context for editor.html. Call this inside `operator_context`."""
    form, why_not = replace_form(item, user_id=request.person.user_id)
    diagnosis, series = diagnose([item.payload_check]), editing.series
    back = series.url if series else reverse("item", args=[item.full])
    newer = item.since_seen(state=editing.expected.state, fence=editing.expected.fence) if editing.expected else ()
    if editing.refused and editing.refused.answer.because == "not_seen":  # state and fence are the same
        newer = item.events[:3]
    context = {
        "item": item,
        "at": item.at,
        "here": "group" if series else "item",
        "own_address": back,
        "editing": editing,
        "series": series,
        "original": editing.original.signed(item.full),
        "why_not": why_not,
        "may_reveal": inbox.may_reveal_payloads(item.tenant_digest),
        "diagnosis": diagnosis,
        "differences": lambda: DifferencesTable(diagnosis),
        "expected": editing.expected,
        "newer": newer,
        "names": names_of([item.facts.held_by, *(event.by for event in newer)]),
    }
    wrong = wrong_field(editing.refused.answer.because) if editing.refused else ""
    if editing.refused and not (form and wrong):  # a field's error stands at the field
        context |= refusal_context(editing.tried, editing.refused.answer) | {"because": editing.refused.message}
    if form is None:
        typed = tuple(editing.texts[name] for name in ("reason", "payload", "operation") if editing.texts[name].strip())
        posted = {name: request.POST.get(name, "") for name in ("token", "state", "fence")}
        return context | {"typed": typed if editing.expected else (), "posted": posted}
    form = replace(form, submitted=editing.texts, wrong=wrong, fault=editing.refused.message if editing.refused else "")
    if editing.expected and not editing.refused:  # nothing was sent, so the form stays bound to what the user first saw
        kept = {
            "token": request.POST.get("token", ""),
            "state": editing.expected.state,
            "fence": editing.expected.fence,
        }
        form = replace(form, url=request.path, **kept)  # type: ignore[arg-type]
        context["original"] = request.POST.get("original", "")  # signed for that address, even after a key rotation
    schemas = schemas_of(item.job_type)
    return context | _comparison(item, editing, schemas) | {"form": form, "versions": sorted(schemas)}


def _comparison(item: Item, editing: Editing, schemas: Mapping[int, JsonSchema]) -> dict[str, Any]:
    body, old = editing.body, editing.original.text
    text = body.decode()
    context: dict[str, Any] = {"rows": min(max(text.count("\n") + 3, 8), 24), "size": len(body)}
    if len(body) > LIMIT_BYTES:
        fault = f"{refusal_message('payload_unfit')} This one has {len(body):,}."
        return context | {"faults": [fault], "is_too_large": True}
    if not body and not (editing.refused and editing.tried == "replace"):
        return context
    if place := first_fault(body):
        line, column = re.split(r"\r\n?|\n", text)[place.line - 1], place.column - 1
        parts = line[max(column - _AROUND, 0) : column], line[column : column + 1], line[column + 1 : column + _AROUND]
        context |= {"place": place, "around": parts}
    found = [] if old is None or place else list(islice(changes(old, text), _CHANGES_SHOWN + 1))
    return context | {
        "faults": approvals.payload_faults(item.digest, body),
        "unknown_keys": list(islice(_unknown_keys(body, schemas), LIMIT_FAULTS)),
        "changes": ChangesTable(found[:_CHANGES_SHOWN]) if found else None,
        "more_changes": _CHANGES_SHOWN if len(found) > _CHANGES_SHOWN else 0,
    }


def _unknown_keys(body: bytes, schemas: Mapping[int, JsonSchema]) -> Iterator[str]:
    """Yield the path of each key that the schema forbids. Other messages hide such keys, but this user has the text."""
    try:
        value = parse(body)
    except Unparseable:
        return
    version = version_of(value, schemas) if isinstance(value, dict) else None
    errors: list[Any] = [] if version is None else broken_rules(value, schemas[version])
    for error in errors:
        if error.validator == "additionalProperties":
            known, patterns = error.schema.get("properties", {}), error.schema.get("patternProperties", {})
            extra = (key for key in error.instance if key not in known and not any(re.search(p, key) for p in patterns))
            yield from (pointer(*error.absolute_path, key) for key in extra)
