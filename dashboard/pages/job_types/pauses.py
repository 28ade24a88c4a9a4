"""The forms that pause a job type and resume it, for all tenants or for one. A cause's page has them too."""

import datetime
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from fencewatch.dashboard.pages.common.action_forms import ActionForm, token_for
from fencewatch.dashboard.people.names import names_of
from fencewatch.dashboard.routing.shards import shard_url
from fencewatch.dashboard.templatetags.people import named
from fencewatch.workitems.db.current_database import shown_name
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.common.job_facts import JobFacts
from fencewatch.workitems.queries.job_types.holds import Standing
from fencewatch.workitems.verbs import VERBS

ALL = "all"  # the choice of all tenants. A form without a tenant means the same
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
    def only_tenant(self) -> str | None:
        """The tenant to choose beforehand, if there is no other choice. All tenants are never paused by default."""
        return next(iter(self.choices)) if len(self.choices) == 1 and ALL not in self.choices else None

    @property
    def forms(self) -> list[ActionForm]:
        """The forms that the page shows."""
        return [one for one in (self.form, *(pause.form for pause in self.in_force)) if one.offered]

    def refused(self, verb: str, tenant: str, because: str | None, texts: Mapping[str, str]) -> Pauses:
        """Return a copy whose submitted form shows its refusal and keeps `texts`, if that form is still offered."""
        if verb == "hold":
            submitted = {**texts, "tenant": tenant or ALL}
            return (
                replace(self, form=self.form.refused(because, submitted))
                if submitted["tenant"] in self.choices
                else self
            )
        in_force = [
            replace(one, form=one.form.refused(because, texts)) if one.tenant == tenant else one
            for one in self.in_force
        ]
        return replace(self, in_force=in_force)


def pauses_of(
    facts: JobFacts, standings: Sequence[Standing], user_id: int, *, at: datetime.datetime, reason: str = ""
) -> Pauses:
    """Return a job type's pauses at the time `at`, as this user may change them. `reason` fills in a new pause's."""
    whole_until = facts.held_until if facts.held_until and facts.held_until > at else None
    names = names_of([facts.held_by if whole_until else None, *(one.hold.by for one in standings if one.hold)])

    def form(verb: str, seen: datetime.datetime | None, *, is_permitted: bool) -> ActionForm:
        state = seen.isoformat() if seen else ""
        return ActionForm(
            verb=VERBS[verb],
            why_not="" if is_permitted else refusal_message("not_permitted"),
            token=token_for(user_id, verb, facts.name, state),
            state=state,
            reasons=(*facts.reasons, *VERBS[verb].reasons),
            url=shard_url(shown_name(), verb),  # a tenant's pause goes on to that tenant's shard
        )

    in_force, choices = [], {}
    for one in standings:
        tenant = one.tenant.hex() if one.tenant else ""
        until, by, why = (None if tenant else whole_until), facts.held_by, facts.held_reason
        if one.hold:
            until, by, why = one.hold.until, one.hold.by, one.hold.reason
        if until:
            by_whom = facts.held_from if by is None else f"by {named(by, names)}"
            resume = form("release_hold", until, is_permitted=one.may_resume)
            in_force.append(Pause(tenant=tenant, label=one.label, until=until, by=by_whom, reason=why, form=resume))
        elif one.may_pause:
            choices[tenant or ALL] = one.label if tenant else "All tenants"
    new = replace(form("hold", facts.held_until, is_permitted=bool(choices)), submitted={"reason": reason})
    return Pauses(name=facts.name, in_force=in_force, form=new, choices=choices)
