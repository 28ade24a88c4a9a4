"""The actions on an item's payload (check, approve, replace, reject), and the audited reveal of hidden fields."""

from fencewatch.workitems.states import State
from fencewatch.workitems.verbs.row import Choice, NewId, Option, Payload, Process, Verb

ON_PAYLOADS = (
    Verb(
        code="check",
        button="Check payload",
        does="reads the payload now and shows what is wrong",
        done="Check started",
        next="The result will appear below.",
        effect="Checks that the payload is the one that was enqueued, has a supported version, and fits the schema.",
        condition="The item is quarantined, or is unknown because its payload was rejected, or waits for approval before"
        " its first run. Fencewatch can read its payload.",
        states=(State.QUARANTINED,),
        before_first_run=True,
        template="check.html",
        reasons=("The producer was fixed", "The schema was extended"),
        roles=("operator", "approver"),
        allows_batch=True,
        works_on_mirror=True,
        command="check a payload that waits for its producer team",
        wakes=Process.CHECKERS,
        refusals={
            "check_runs": "A check is running. Wait for its result.",
            "payload_unread": "Fencewatch cannot check its payload. Reveal it, or look where your producer keeps it.",
        },
    ),
    Verb(
        code="approve",
        button="Approve",
        does="lets it run with this payload",
        done="Approved",
        effect="Puts the item back to `queued` with the same payload. The claim that ended in quarantine does not"
        " count as an attempt, if the worker did not begin.",
        condition="The payload has passed a check that has not expired. If Fencewatch cannot check the payload, a second"
        " approver must agree, unless the [approval rule](#approval-rules) is looser. If your own workers run the"
        " item and it [may have acted](#a-quarantined-job-that-may-have-acted), the settle time is over, and a lookup"
        " or a verdict says `did_not_happen`. If the item is unknown because its payload was rejected, the"
        " conditions of `redrive` also apply.",
        states=(State.QUARANTINED,),
        leads_to=(State.QUEUED,),
        changes=(
            "max_attempts",
            "unspent_attempts",
            "available_at",
            "start_when_approved",
            "fault",
            "cleared_for_attempt",
        ),
        before_first_run=True,
        template="approve.html",
        reasons=("Confirmed with the producer", "The schema accepts it now"),
        roles=("approver",),
        by_team=True,
        allows_second_approver=True,
        allows_batch=True,
        works_on_mirror=True,
        command="let an item run with its payload, after a valid check",
        wakes=Process.WORKERS,
        refusals={
            "no_fresh_check": "Check the payload first.",
            "verdict_needed": "It may have acted before it was quarantined. Look it up, and record the verdict that"
            " it did not happen.",
            "batch_needs_verdict": "A batch of approvals takes only the verdict that none of its jobs happened, and"
            " needs it if any may have acted.",
            "approval_asks": "Approve asks the other system. If that cannot tell, you can record a verdict.",
            "reject_first": "It may have acted before it was quarantined. Reject it, so that its lookup finds out."
            " If it did not happen, you can still approve it, or replace it once on-call has cancelled it.",
            "reject_if_unresolved": "If you cannot find out whether it happened, reject it. On-call then takes over.",
            "check_unanswered": "The payload must be read once more, and that failed or took too long. Check that the"
            " keeper runs and reaches it, and try again.",
            "payload_changed": "The payload has changed or vanished since it was checked, so nothing was approved.",
            "not_understood": "The payload is invalid. Fix the code that reads it and check again, or replace the"
            " payload.",
        },
    ),
    Verb(
        code="replace",
        button="Replace",
        does="ends it and enqueues a new operation with another payload",
        done="Replaced",
        effect="Ends the item as `failed_terminal` and enqueues a **new** operation with the new payload, in one"
        " transaction. The two items link to each other.",
        condition="The item is quarantined or `failed_terminal`. The new operation id is not in use. The new payload"
        " follows a schema of the job type. The job type is not from a file. If a quarantined item [may have"
        " acted](#a-quarantined-job-that-may-have-acted), a verdict says `did_not_happen`.",
        states=(State.QUARANTINED, State.FAILED_TERMINAL),
        leads_to=(State.UNKNOWN, State.FAILED_TERMINAL),
        changes=("fault",),
        inputs=(
            Payload(
                name="payload",
                label="New payload",
                placeholder='{"version": 1, …}',
                required=True,
                from_file=True,
                refusals={
                    "payload_unfit": "A payload is JSON of 1 to 1,048,576 bytes.",
                    "payload_unreadable": "The new payload is not valid JSON, so nothing was done. Correct it and send"
                    " it again.",
                },
            ),
            NewId(
                name="operation",
                label="New operation id",
                hint="optional; Fencewatch makes one if this is empty",
                placeholder="In the producer’s usual form",
                max_length=1000,
                from_file=True,
                refusals={
                    "operation_unfit": "An operation id has 1 to 1,000 characters, and at most 2,500 bytes.",
                    "key_exists": "This operation id is already in use, so nothing was done. Choose another one.",
                    "look_alike_exists": "An operation id that looks the same is already in use, so nothing was done."
                    " Choose another one.",
                },
            ),
        ),
        template="replace.html",
        reasons=("Correcting an invalid payload", "The producer sent a corrected payload"),
        roles=("approver",),
        by_team=True,
        allows_second_approver=True,
        command="end an item, and enqueue a new operation with another payload",
        wakes=Process.WORKERS,
        refusals={
            "foreign_payloads": "Its workers would not find a payload that Fencewatch stores. Let your producer"
            " enqueue a new operation instead."
        },
    ),
    Verb(
        code="reject",
        button="Reject",
        does="refuses its payload; it ends, or becomes unknown if it may have acted",
        done="Rejected",
        effect="Ends the item as `failed_terminal`, or as `unknown` if an earlier claim may have acted.",
        condition="The item is quarantined, or waits for approval before its first run.",
        states=(State.QUARANTINED,),
        leads_to=(State.UNKNOWN, State.FAILED_TERMINAL),
        changes=("start_when_approved", "fault"),
        before_first_run=True,
        template="reject.html",
        reasons=("The producer sent it by mistake", "No longer needed"),
        roles=("approver",),
        by_team=True,
        is_destructive=True,
        allows_second_approver=True,
        allows_batch=True,
        works_on_mirror=True,
        command="refuse the payload of an item that waits for its producer team",
    ),
    Verb(
        code="reveal",
        button="Reveal",
        does="shows an identifier, the payload or an error, and logs that you saw it",
        done="Revealed",
        effect="Shows the item's real ids, the provider's reference and a type C item's idempotency key for a minute."
        " Users with the permission `reveal_payload` also see the error and the payload. The API shows one field"
        " at a time.",
        condition="The user has the permission. The audit entry is committed first.",
        states=tuple(State),
        before_first_run=True,
        inputs=(
            Choice(
                name="field",
                label="What to show",
                required=True,
                options=(
                    Option(value="operation_id", text="Operation id"),
                    Option(value="tenant_id", text="Tenant id"),
                    Option(value="payload_ref", text="Payload reference"),
                    Option(
                        value="identity_key", text="Idempotency key", consequence="the provider knows it by this key"
                    ),
                    Option(value="provider_reference", text="Reference at the provider"),
                    Option(
                        value="error",
                        text="Error",
                        consequence="needs the payload's permission, since it may quote the payload",
                    ),
                    Option(value="payload", text="Payload", consequence="needs a permission of its own"),
                ),
                refusals={"no_such_field": "Choose what to reveal."},
            ),
        ),
        template="reveal.html",
        template_has_inputs=True,
        reasons=("The system's owner needs it for a search", "A customer asks about it"),
        roles=("operator", "approver"),
        works_on_mirror=True,
    ),
)
