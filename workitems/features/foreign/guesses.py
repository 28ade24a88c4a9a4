"""Guesses, from names and from real replies, what a lookup lacks or gets wrong. A person reads them; no verdict does."""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from fencewatch.workitems.features.foreign import paging
from fencewatch.workitems.features.foreign.json_paths import values_at
from fencewatch.workitems.features.foreign.lookup import LookUp
from fencewatch.workitems.features.foreign.replies import Finding
from fencewatch.workitems.jobs.classification.json_replies import at, json_of
from fencewatch.workitems.jobs.providers.lookup_rules import EFFECTS, has_further_page
from fencewatch.workitems.states import Verdict

# These match the last word of a name, in lower case and with only its letters.
_ACCOUNT = re.compile(
    r"(.*(tenant|account|merchant|org|organi[sz]ation|workspace|realm|project|company|seller|profile|region)"
    r"|(?!al).*location|shop|store|team|site|app|domain)(id|sid|slug|name)?"
)
_SHARED = re.compile(r"(customer|mandate|subscription|account|user|recipient|to|email|amount|currency)s?(id)?")
_REFUNDED = re.compile(r"(?!.*refund).*(charge|payment|paymentintent|capture|order|transaction|sale)s?(id)?")
_NEXT = re.compile(r"next.*|hasnext.*|(has)?more.*|cursor|after|.*pagetoken|continuation.*")
_SIZE = re.compile(r"limit|perpage|pagesize|maxresults")
_STATUS = re.compile(r".*(status|state)|event")
# Fields that only a caller fills.
_OWN_FIELD = re.compile(r"meta|\bnotes?\b|custom|idempoten|reference", re.IGNORECASE)
# The name beside a placeholder, as in charges/{id}, charge::text = :id and :id = r.charge.
_SLOTS = (
    re.compile(r"""(?P<slot>\w{1,63})"?(::\w{1,20})?\s{0,9}[=/]\s{0,9}[{:](?P<name>[\w.]+)"""),
    re.compile(r"""(?<!:):(?P<name>\w{1,63})(::\w{1,20})?\s{0,9}=\s{0,9}(?P<slot>[\w."]+)"""),
)
_PRINTED = re.compile(r"[A-Za-z_@][A-Za-z_@ -]{0,39}")  # a name or a status. With a digit it may be an id


class Sample(NamedTuple):
    """One trial request: the placeholder values that were sent, and the parsed reply."""

    identifiers: Mapping[str, str]
    found: Finding


def warnings_on(job_type: str, look_up: LookUp, address: str) -> Iterator[str]:
    """Yield a warning if the names in a lookup suggest that it finds other records than the job's. `address` is as typed."""
    owner = look_up.reader.ownership
    is_refund = "refund" in (job_type + address).lower()
    if owner.match:
        places = [path for path, template in owner.match.items() if owner.identity & {*template.placeholders}]
    else:
        places = [one["slot"] for slots in _SLOTS for one in slots.finditer(address) if one["name"] in owner.identity]
    if (
        places
        and all(_is_shared(place, is_refund=is_refund) for place in places)
        and (owner.match or owner.is_by_address)
    ):
        yield (
            f"Warning: it names a record by {places[0]}, which other operations may share. Any record of theirs would"
            " then mean that this job happened. Let match name a value that only this job sends."
        )


def lines_to_add(job_type: str, look_up: LookUp, successes: Sequence[Sample], made_up: Sample) -> Iterator[str]:
    """Yield lines for a lookup's section, each with the condition that a person must check as its comment."""
    reader = look_up.reader
    unsettled = [one for one in successes if one.found.answer.verdict != Verdict.HAPPENED]
    for sample in unsettled[:1]:
        yield from _on_record(look_up, sample, is_refund="refund" in job_type.lower())
    if reader.paging == paging.Paging():
        yield from _on_paging([*successes, made_up])
    if not reader.effect_field and (path := _shared_by_parts(successes)):
        yield f'effect_field = "{path}"  # if records with the same value here are one effect'
    owner = reader.ownership
    accounts = {name for name in owner.undeclared & owner.account if _ACCOUNT.fullmatch(_last_word(name))}
    if accounts:
        declared = owner.account - owner.undeclared - {"tenant_id"}
        yield f"account = {json.dumps(sorted(accounts | declared))}  # if they say whose records are searched"
    if not owner.is_unique and (names := sorted(owner.identity - accounts)):
        yield f"unique = {json.dumps(names)}  # if no other job ever has the same, not even a deleted one"
    if columns := owner.undeclared - accounts:
        declared = owner.placeholders - owner.undeclared - owner.account - {"operation_id"}
        yield f"same_for_all_attempts = {json.dumps(sorted(columns | declared))}  # if no attempt changes them"


def warning_on_kind(job_type: str, successes: Sequence[Sample]) -> str:
    """Return a warning if the lookup of a refund returns what is refunded, or ""."""
    for record in (record for one in successes for record in one.found.records[:1]):
        kind = str(at(record, "object") or at(record, "resource") or at(record, "entity"))
        if "refund" in job_type.lower() and _PRINTED.fullmatch(kind) and _REFUNDED.fullmatch(_last_word(kind)):
            return f"Warning: the URL looks wrong. It returns a {kind}, which exists whether or not it was refunded."
    return ""


def _on_record(look_up: LookUp, sample: Sample, *, is_refund: bool) -> Iterator[str]:
    """Yield the lines that locate a success's record, its marker and its status in a reply."""
    reader, found = look_up.reader, sample.found
    body = found.records if found.reply is None else json_of(found.reply)
    names = {sample.identifiers[name]: name for name in reader.ownership.identity}
    marks = [(steps, names[str(value)]) for steps, value in _leaves(body) if str(value) in names]
    marks = [mark for mark in marks if not _is_shared(_path(mark[0]), is_refund=is_refund)]
    # A reply may repeat the filter beside its list, so an entry of a list comes first.
    marks.sort(key=lambda mark: (not _entry_of(mark[0]), not _OWN_FIELD.search(_path(mark[0]))))
    steps, name = marks[0] if marks else ((), "")
    entry = _entry_of(steps) if not at(body, "id") else ()
    if entry[:-1] and not reader.list_field:
        yield f'list_field = "{_path(entry[:-1])}"'
    if name and not reader.ownership.match and (entry or found.has_strangers):
        yield f'match = {{ "{_path(steps[len(entry) :])}" = "{{{name}}}" }}  # if no other operation has this value'
    record = at(body, *entry) if entry or not found.is_list else at(found.records, 0)
    places = sorted((steps for steps, _ in _leaves(record) if _STATUS.fullmatch(_last_word(_path(steps)))), key=len)
    texts = [path for path in map(_path, places) if isinstance(values_at(record, path)[0], str)]
    if not (field := reader.statuses.field or next(iter(texts), "")):
        return
    if not reader.statuses.field and field not in ("status", "state"):
        yield f'status_field = "{field}"'
    status, known = str(values_at(record, field)[0]).lower(), reader.statuses.known
    if status not in known and _PRINTED.fullmatch(status):
        words = [*(word for word, kind in reader.statuses.named.items() if kind == "succeeded"), status]
        yield f"happened = {json.dumps(words)}  # if this status proves the effect"


def _on_paging(samples: Sequence[Sample]) -> Iterator[str]:
    lists = [(one.found.reply, len(one.found.records)) for one in samples if one.found.reply and one.found.is_list]
    if not any(paging.Paging().why_incomplete(*one) for one in lists):
        return
    around = [one for reply, _ in lists for one in _leaves(json_of(reply)) if not _entry_of(one[0])]
    nexts = [_path(steps) for steps, _ in around if any(_NEXT.fullmatch(_last_word(str(step))) for step in steps)]
    nexts.sort(key=lambda path: not re.search("next|more", path, re.IGNORECASE))  # a cursor may be this page's own
    asked = [((name,), value) for name, value in lists[0][0].request.url.params.items()]
    sizes = [str(one) for steps, one in around + asked if _SIZE.fullmatch(_last_word(_path(steps)))]
    if any(not listed and has_further_page(reply, 0) for reply, listed in lists):
        yield f'paging = "{paging.UNTIL_EMPTY}"  # if no records can follow an empty page'
    elif nexts:
        yield f'paging = {{ next = "{nexts[0]}" }}  # if only the last page leaves this empty'
    elif sizes and sizes[0].isdecimal():
        yield f"paging = {{ size = {sizes[0]} }}  # if only the last page has fewer entries"
    else:
        yield f'paging = {{ size = N }}  # N is in the target\'s documentation. Write "{paging.NONE}" if it never pages'


def _shared_by_parts(successes: Sequence[Sample]) -> str:
    """Return the path of an id that all records of a success share, if one has several that do not count as one."""
    for sample in successes:
        records, evidence = sample.found.records, sample.found.answer.evidence
        if len(records) < 2 or sample.found.has_strangers or evidence.get(EFFECTS) == 1:
            continue
        others = [record for one in successes if one is not sample for record in one.found.records]
        for steps, value in _leaves(records[0]):
            is_id = _path(steps).lower().endswith("id") and str(value) not in sample.identifiers.values()
            is_theirs_alone = all(at(one, *steps) != value for one in others)
            if is_id and is_theirs_alone and all(at(one, *steps) == value for one in records):
                return _path(steps)
    return ""


def _leaves(value: Any, steps: tuple[Any, ...] = ()) -> Iterator[tuple[tuple[Any, ...], Any]]:
    """Yield each plain value in parsed JSON with the steps to it, unless a step may be private."""
    if not isinstance(value, dict | list):
        yield steps, value
    elif len(steps) < 8:
        for step, inner in value.items() if isinstance(value, dict) else enumerate(value):
            if isinstance(step, int) or _PRINTED.fullmatch(step):
                yield from _leaves(inner, (*steps, step))


def _entry_of(steps: Sequence[Any]) -> tuple[Any, ...]:
    """Return the steps to the outermost entry of a list that holds a field, or none."""
    return next((tuple(steps[: place + 1]) for place, step in enumerate(steps[:-1]) if isinstance(step, int)), ())


def _path(steps: Sequence[Any]) -> str:
    return ".".join("*" if isinstance(step, int) else step for step in steps)


def _is_shared(name: str, *, is_refund: bool) -> bool:
    is_parent = _SHARED.fullmatch(_last_word(name)) or (is_refund and _REFUNDED.fullmatch(_last_word(name)))
    return bool(is_parent) and not re.search(r"metadata|\bnotes\b", name, re.IGNORECASE)


def _last_word(path: str) -> str:
    return re.sub(r"[^a-z]", "", path.removesuffix(".id").rpartition(".")[2].lower())
