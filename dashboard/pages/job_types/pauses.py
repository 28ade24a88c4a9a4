"""The forms that pause a job type and resume it, for all tenants or for one. A cause's page has them too."""

import datetime
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from django.urls import reverse

from fencewatch.dashboard.pages.common.action_forms import ActionForm, token_for
from fencewatch.dashboard.people.names import names_of
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries import holds, overview
from fencewatch.workitems.queries.overview import JobFacts
from fencewatch.workitems.verbs import VERBS

RADIO_BUTTONS = 8  # more choices than this go into a list


@dataclass(frozen=True, kw_only=True)
class Pause:
    """A pause in force, with the form that ends it. `tenant` is a digest in hex, or "" for all tenants."""

    tenant: str
    label: str
    until: datetime.datetime
    by: str
    reason: str
    form: ActionForm


@dataclass(frozen=True, kw_only=True)
class Pauses:
    """A job type's pauses, and the form for a new one. `choices` has the tenants that the user may pause, with labels."""

    name: str
    in_force: Sequence[Pause]
    form: ActionForm
    choices: Mapping[str, str]

    @property
    def has_few_choices(self) -> bool:
        """True if the choices fit as radio buttons."""
        return len(self.choices) <= RADIO_BUTTONS

    @property
    def forms(self) -> list[ActionForm]:
        """The forms that the page shows."""
        return [one for one in (self.form, *(pause.form for pause in self.in_force)) if one.offered]

    def refused(self, verb: str, tenant: str, because: str | None, texts: Mapping[str, str]) -> "Pauses":
        """Return a copy whose submitted form shows its refusal and keeps `texts`, if that form is still offered."""
        if verb == "hold":
            is_offered = tenant in self.choices
            return replace(self, form=self.form.refused(because, {**texts, "tenant": tenant})) if is_offered else self
        in_force = [
            replace(one, form=one.form.refused(because, texts)) if one.tenant == tenant else one
            for one in self.in_force
        ]
        return replace(self, in_force=in_force)


def pauses_of(facts: JobFacts, user_id: int, *, among: Collection[bytes] | None = None, reason: str = "") -> Pauses:
    """Return a job type's pauses as this user may see and change them.

    Only the tenants `among` are offered for a new pause, if they are given. `reason` fills in that form's reason.
    """
    at, may = overview.may_hold()
    of_tenants = [hold for hold in holds.tenant_holds() if hold.job_type == facts.name]
    is_held = facts.held_until is not None and facts.held_until > at
    names = names_of([facts.held_by if is_held else None, *(hold.by for hold in of_tenants)])

    def form(verb: str, seen: datetime.datetime | None, *, is_permitted: bool) -> ActionForm:
        state = seen.isoformat() if seen else ""
        return ActionForm(
            verb=VERBS[verb],
            why_not="" if is_permitted else refusal_message("not_permitted"),
            token=token_for(user_id, verb, facts.name, state),
            state=state,
            reasons=(*facts.reasons, *VERBS[verb].reasons),
            url=reverse(verb),
        )

    def by(user: int) -> str:
        return f"by {names.get(user, f'user {user}')}"

    in_force = []
    if is_held and facts.held_until:
        in_force.append(
            Pause(
                tenant="",
                label="all tenants",
                until=facts.held_until,
                by=facts.held_from if facts.held_by is None else by(facts.held_by),
                reason=facts.held_reason,
                form=form("release_hold", facts.held_until, is_permitted=may["release_hold"]),
            )
        )
    may_resume = holds.tenants_open_to("release_hold") if of_tenants else {}
    in_force += [
        Pause(
            tenant=hold.tenant.hex(),
            label=hold.label,
            until=hold.until,
            by=by(hold.by),
            reason=hold.reason,
            form=form("release_hold", hold.until, is_permitted=hold.tenant in may_resume),
        )
        for hold in of_tenants
    ]
    choices = {"": "All tenants"} if may["hold"] else {}
    choices |= {
        tenant.hex(): label
        for tenant, label in holds.tenants_open_to("hold").items()
        if among is None or tenant in among
    }
    for pause in in_force:
        choices.pop(pause.tenant, None)
    new = replace(form("hold", facts.held_until, is_permitted=bool(choices)), given={"reason": reason})
    return Pauses(name=facts.name, in_force=in_force, form=new, choices=choices)
