"""The kinds of exceptions among audit entries, which a review shows first and the log offers as presets.

An entry is of one kind at most. `check_audit.py` repeats these rules in `kind_of`, because it runs on its own.
"""

from dataclasses import dataclass

from fencewatch.workitems.conf.mirror import is_mirror


@dataclass(frozen=True, kw_only=True)
class Kind:
    """One kind of exception. `condition` is SQL on the audit entry `e`, without placeholders, and is never null."""

    code: str
    label: str
    meaning: str
    condition: str
    needs_mirror: bool = False

    @property
    def can_occur(self) -> bool:
        """True if this installation can have such entries, so that pages offer the kind."""
        return not self.needs_mirror or is_mirror()


def _applied(*verbs: str, also: str = "true") -> str:
    listed = ", ".join(f"'{verb}'" for verb in verbs)
    return f"(e.verb IN ({listed}) AND e.outcome = 'applied' AND ({also}) IS TRUE)"


_KINDS = (
    Kind(code="refusals", label="Refusals", meaning="Actions that were refused", condition="(e.outcome = 'refused')"),
    Kind(
        code="reveals",
        label="Reveals",
        meaning="Ids or payloads shown, exported or searched for, and exports of this log",
        condition=_applied("reveal", "export_ids", "search", "export_audit"),
    ),
    Kind(
        code="overrides",
        label="Overrides",
        meaning="Forced cut-overs, unread payloads approved, failovers declared lossless, safeguards lifted",
        condition=_applied(
            *("cut_over", "approve", "confirm_lossless", "end_resend_period", "lift_legal_hold", "resume"),
            also="CASE e.verb WHEN 'cut_over' THEN e.subject ? 'missing' WHEN 'approve' THEN e.subject ? 'payload'"
            " ELSE true END",
        ),
    ),
    Kind(
        code="verdicts",
        label="Verdicts against the system",
        meaning="A person’s verdict after the other system had answered “did not happen”",
        # Entries of earlier releases lack `against_system`. There, only the second approver hints at it.
        condition=_applied(
            "verdict",
            also="coalesce(e.subject -> 'against_system' = 'true',"
            " e.second_person IS NOT NULL AND e.subject ->> 'verdict' <> 'did_not_happen')",
        ),
    ),
    Kind(
        code="rights",
        label="Changes of rights",
        meaning="Roles, teams, permissions, accounts, workers’ tenants and programs’ tokens",
        condition=_applied(
            *("member_add", "member_remove", "member_change", "team_add", "team_remove", "team_change"),
            *("member_until", "team_until", "right_give", "right_take", "right_change", "rights_limit"),
            *("account_deactivate", "account_activate", "account_delete"),
            *("worker_allow", "worker_withdraw", "worker_change", "producer_add", "producer_revoke", "producer_change"),
            *("invitation_create", "invitation_revoke", "invitation_use", "person_confirm", "person_separate"),
            *("password_link_create", "password_link_revoke", "password_link_use"),
            *("sign_in_link_create", "sign_in_link_use", "second_factor_reset"),
            *("group_add", "group_remove", "identity_link", "identity_unlink"),
            *("webhook_token_add", "webhook_token_revoke"),
        ),
    ),
    Kind(
        code="doubles",
        label="Double effects",
        meaning="Operations found to have happened twice, and their closing",
        condition=_applied("double_effect", "close_double"),
    ),
    Kind(
        code="undecidable",
        label="Undecidable changes",
        meaning="Changes that were sent to the attached table, of which nobody can tell whether they were applied",
        condition="(e.outcome = 'undecidable')",
        needs_mirror=True,
    ),
)
KINDS = {kind.code: kind for kind in _KINDS}
"""The kinds by code, in the order in which pages show them."""

KIND_OF = "CASE " + " ".join(f"WHEN {kind.condition} THEN '{kind.code}'" for kind in _KINDS) + " END"
"""SQL for the code of the kind of the audit entry `e`, or null for a routine entry."""
