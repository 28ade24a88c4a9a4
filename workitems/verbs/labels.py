"""The labels for the stored names of audit entries, history events and permissions.

An operator action is labelled by its button. This file adds what has no button, and says what a button applies to
where that is clear only on the button's own page.
"""

from collections.abc import Iterable, Mapping

from fencewatch.workitems.verbs import VERBS

ACTIONS: Mapping[str, str] = {code: verb.button for code, verb in VERBS.items()} | {
    "redrive": f"{VERBS['redrive'].button} (redrive)",
    "agree": "Agree to request",
    "decline": "Decline request",
    "withdraw": "Withdraw request",
    "start_batch": "Start batch",
    "agree_to_batch": "Agree to batch",
    "decline_batch": "Decline batch",
    "pause_batch": "Pause batch",
    "resume_batch": "Resume batch",
    "hold": "Pause job type",
    "release_hold": "Resume job type",
    "confirm": "Confirm attestations",
    "prove": "Check readiness",
    "close_double": "Close double effect",
    "acknowledge": "Acknowledge alarm",
    "bring_in": "Bring in old rows",
    "write_off": "Write off old rows",
    "take": "Take cause",
    "assign": "Assign cause",
    "leave": "Give cause back",
}
"""The operator actions, for places that list several kinds of them."""

# What happens to an item without a user, and is audited.
_AUTOMATIC = {
    "webhook": "Webhook received",
    "cancel": "Cancelled by the application",
    "void": "Earlier decisions invalidated",
    "sweep": "Marked unknown after a restore",
}

EVENTS: Mapping[str, str] = {
    **ACTIONS,
    **_AUTOMATIC,
    "enqueue": "Enqueued",
    "claim": "Claimed",
    "takeover": "Taken over",
    "begin": "Began to act",
    "complete": "Completed",
    "fail": "Failed",
    "release": "Given back unfinished",
    "park": "Outcome unknown",
    "quarantine": "Quarantined",
    "sweep": "Lease ran out",
    "error": "Error",
    "late_outcome": "Late outcome",
    "rejected": "Late write refused",
    "adopt": "Table adopted",
    "seen": "Seen",
}
"""The events of an item's history."""

# What a user does, and needs the permission of the same name for.
_PERMITTED = {
    "search": "Search by real id",
    "export_audit": "Export audit log",
    "sign_off": "Sign off review",
    "erase": "Erase",
    "legal_hold": "Place legal hold",
    "propose_lossless": "Propose that a failover lost nothing",
    "confirm_lossless": "Confirm that a failover lost nothing",
    "withdraw_lossless": "Withdraw that a failover lost nothing",
}

PERMISSIONS: Mapping[str, str] = {
    **ACTIONS,
    **_PERMITTED,
    "read_audit": "Read audit log",
    "reveal_payload": "Reveal payload",
    "review_data_flow": "Attest data review",
}
"""The permissions that a role can have."""

ENTRIES: Mapping[str, str] = {
    **ACTIONS,
    **_AUTOMATIC,
    **_PERMITTED,
    "double_effect": "Double effect found",
    "export_ids": "Export real ids",
    "end_export": "Audit log export ended",
    "mark_entry": "Mark entry in review",
    # roles, teams and permissions
    "member_add": "Role given",
    "member_remove": "Role removed",
    "member_change": "Role changed",
    "member_until": "Role’s end date changed",
    "team_add": "Team member added",
    "team_remove": "Team member removed",
    "team_change": "Team membership changed",
    "team_until": "Team membership’s end date changed",
    "team_strict": "Rule for producer teams changed",
    "right_give": "Permission granted",
    "right_take": "Permission removed",
    "right_change": "Permission changed",
    "rights_limit": "Time limit for synced permissions changed",
    "group_add": "Sign-on group mapped",
    "group_remove": "Sign-on group unmapped",
    # accounts
    "account_activate": "Account reopened",
    "account_deactivate": "Account closed",
    "account_delete": "Account deleted",
    "account_email": "E-mail address changed",
    "person_confirm": "Account holder confirmed",
    "person_separate": "Account declared a separate person",
    "identity_link": "Single sign-on linked",
    "identity_unlink": "Single sign-on unlinked",
    "invitation_create": "Invitation created",
    "invitation_revoke": "Invitation revoked",
    "invitation_use": "Invitation used",
    "password_change": "Password changed",
    "password_link_create": "Password link created",
    "password_link_revoke": "Password link revoked",
    "password_link_use": "Password link used",
    "sign_in_link_create": "Sign-in link created",
    "sign_in_link_revoke": "Sign-in link revoked",
    "sign_in_link_use": "Sign-in link used",
    "second_factor_on": "Second factor turned on",
    "second_factor_off": "Second factor turned off",
    "second_factor_reset": "Second factor reset",
    "recovery_code_use": "Recovery code used",
    "recovery_codes_renew": "Recovery codes renewed",
    "token_add": "Personal token created",
    "token_revoke": "Personal token revoked",
    "tokens_end": "All personal tokens ended",
    "request_void": "Request ended by loss of access",
    # programs
    "worker_allow": "Worker access granted",
    "worker_withdraw": "Worker access removed",
    "worker_change": "Worker access changed",
    "producer_add": "Producer token created",
    "producer_revoke": "Producer token revoked",
    "producer_change": "Producer token changed",
    "webhook_token_add": "Webhook token created",
    "webhook_token_revoke": "Webhook token revoked",
    # job types and keys
    "job_type_put": "Job type registered or changed",
    "job_type_retire": "Job type retired",
    "job_type_remove": "Job type removed",
    "rule_request": "Looser approval rule requested",
    "rule_decline": "Looser approval rule declined",
    "rule_loosen": "Approval rule loosened",
    "rule_tighten": "Approval rule tightened or kept",
    "drill_record": "Drill recorded",
    "rotate_key": "Tenant key rotated",
    "redigest": "Digests recomputed",
    "retire_key": "Tenant key retired",
    # retention
    "preview_erasure": "Preview erasure",
    "agree_erasure": "Agree to erasure",
    "cancel_erasure": "Cancel erasure",
    "end_erasure": "Erasure finished",
    "lift_legal_hold": "Lift legal hold",
    "retention_set": "Retention period set",
    "retention_shorten": "Retention period shortened",
    "retention_drop": "Retention period reset",
    # tables and databases
    "attach": "Table attached",
    "adopt_again": "Table adopted again",
    "adopt_undo": "Adoption undone",
    "suspend": "Suspended",
    "resume": "Actions allowed again after a restore",
    "restored": "Restore confirmed",
    "seals_lost": "Seals lost in a restore",
    "decisions_lost": "Lost removals of access repeated",
    "end_resend_period": "Resend period ended",
    "move_begin": "Tenant move started",
    "move_out": "Tenant moved out",
    "move_in": "Tenant moved in",
    "move_undo": "Tenant move undone",
    "move_erase": "Moved tenant’s texts erased",
    "tenant_lost": "Tenant lost in a restore",
    "tenant_recover": "Tenant recovered",
}
"""The entries of the audit log."""


def label(labels: Mapping[str, str], code: str) -> str:
    """Return the label of a stored name. One that another release has written is spelled with spaces."""
    return labels.get(code) or code.replace("_", " ").capitalize()


def choices(labels: Mapping[str, str], codes: Iterable[str]) -> list[tuple[str, str]]:
    """Return stored names with their labels, sorted by label, for a form's list."""
    return sorted(((code, label(labels, code)) for code in codes), key=lambda choice: choice[1])
