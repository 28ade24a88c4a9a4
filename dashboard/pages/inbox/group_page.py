"""The template context of an inbox group's page: the diagnosis of its payloads, and the actions that can succeed."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from typing import Any

from fencewatch.dashboard.pages.common.action_forms import token_for
from fencewatch.dashboard.pages.common.context import PersonRequest
from fencewatch.dashboard.pages.inbox.tables import DifferencesTable, MembersTable
from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.inbox import inbox
from fencewatch.workitems.queries.inbox.diagnosis import Diagnosis, diagnose
from fencewatch.workitems.queries.inbox.inbox import Members
from fencewatch.workitems.verbs import VERBS
from fencewatch.workitems.verbs.payloads import ON_PAYLOADS

_VERBS = tuple(verb.code for verb in ON_PAYLOADS if verb.allows_batch or verb.code == "replace")
_TO_REVEAL = ("reveal", "reveal_payload")
_NAMED = 3  # variants of one trait


def group_context(request: PersonRequest, group: Members) -> dict[str, Any]:
    """Build the context for group.html. Call this inside `operator_context`."""
    diagnosis = diagnose([member.payload_check for member in group.members])
    many_tenants = request.person.sees_all or len(request.person.tenants) > 1
    codes = inbox.refusals((*_VERBS, *_TO_REVEAL), job_type=group.facts.name)
    reasons = _reasons(group, diagnosis, {verb: codes[verb] for verb in _VERBS})
    allowed = [verb for verb, why in reasons.items() if not why]
    primary = diagnosis.next_action(allowed, is_unread=group.facts.has_unread_payloads)
    refused = defaultdict(list)
    for verb, why in reasons.items():
        if why:
            refused[why].append(VERBS[verb].button)
    begun = [member.row.begun for member in group.members]
    all_begun = len(begun) > 1 and all(begun)
    shown = {"tenant": many_tenants, "result": not group.facts.has_unread_payloads or (any(begun) and not all_begun)}
    return {
        "group": group,
        "at": group.at,
        "diagnosis": diagnosis,
        "differences": DifferencesTable(diagnosis),
        "members": MembersTable(group.members, exclude=[name for name, is_shown in shown.items() if not is_shown]),
        "all_begun": all_begun,
        "unknown_if_rejected": 0 if group.facts.is_safe_to_repeat else sum(begun),
        "traits": list(_traits(group, many_tenants=many_tenants)),
        "primary": primary,
        "choices": [VERBS[verb] for verb in sorted(allowed, key=lambda verb: verb != primary)],
        "refused": list(refused.items()),
        "may_reveal": not any(codes[right] for right in _TO_REVEAL),
        "start_token": token_for(request.person.user_id, "start", group.facts.name),
        "usual_reason": VERBS["replace"].reasons[0],
    }


def _reasons(group: Members, diagnosis: Diagnosis, codes: dict[str, str | None]) -> dict[str, str]:
    """Map each action that applies to a group to the reason against it, which is empty if it can succeed."""
    facts = group.facts
    if group.first_run or not abilities().own_rows:
        del codes["replace"]
    elif facts.declared_at:
        codes["replace"] = codes["replace"] or "foreign_payloads"
    if not facts.registered:
        codes |= {verb: because or "unregistered" for verb, because in codes.items() if verb != "reject"}
    if facts.has_unread_payloads:
        del codes["check"]  # the page's diagnosis says why
    reasons = {verb: refusal_message(because, verb=verb) for verb, because in codes.items()}
    if diagnosis.invalid == diagnosis.total and not (group.more or facts.has_unread_payloads or reasons["approve"]):
        reasons["approve"] = "No payload is valid."
    return reasons


def _traits(group: Members, *, many_tenants: bool) -> Iterator[tuple[str, str]]:
    """Yield the properties other than faults in which a group's items agree or differ, each with its name."""
    checks = [one.payload_check for one in group.members if one.payload_check and one.payload_check.hash_found]
    if many_tenants:
        yield "Tenant", _counted(member.row.tenant_label for member in group.members)
    for name in ("version", "encoding"):
        if values := [str(check.findings[name]) for check in checks if name in check.findings]:
            yield name.capitalize(), _counted(values)
    if sizes := [check.size_bytes for check in checks if check.size_bytes is not None]:
        minimum, maximum = min(sizes), max(sizes)
        yield "Size", f"{minimum:,} bytes" if minimum == maximum else f"{minimum:,} to {maximum:,} bytes"
    if 0 < (distinct := len({check.hash_found for check in checks})) < len(checks):
        yield "Content", "the same in all" if distinct == 1 else f"{distinct} different payloads"


def _counted(values: Iterable[str]) -> str:
    counts = Counter(values)
    if len(counts) <= 1:
        return "".join(counts)
    named = ", ".join(f"{value} ({count})" for value, count in counts.most_common(_NAMED))
    return f"{named} and {len(counts) - _NAMED} more" if len(counts) > _NAMED else named
