"""The actions that on-call operators perform on an item, in display order."""

from fencewatch.workitems.states import State
from fencewatch.workitems.verbs.row import Choice, LongText, Option, Process, Text, Verb

RERUNS = ("redrive", "run_elsewhere")
"""The actions that let an unknown item run again. They have the same conditions and warnings."""

ON_CALL = (
    Verb(
        code="revoke",
        button="Take from worker",
        does="ends the claim, so that its worker can no longer write",
        done="Taken from its worker",
        effect="Ends a claim. If the worker did not begin, the item goes back to `queued` and loses no attempt."
        " Otherwise it becomes `unknown`.",
        condition="The item is claimed.",
        states=(State.CLAIMED,),
        wrong_state="not_claimed",
        leads_to=(State.QUEUED, State.UNKNOWN),
        changes=("max_attempts", "unspent_attempts", "available_at"),
        template="revoke.html",
        reasons=("Its host is gone", "No progress for too long", "A deployment went wrong"),
        roles=("operator",),
        is_destructive=True,
        allows_second_approver=True,
        allows_batch=True,
        works_on_mirror=True,
        command="end the claim of a worker",
        wakes=Process.WORKERS,
        refusals={"not_claimed": "No worker has claimed it."},
    ),
    Verb(
        code="confirm_exit",
        button="Confirm exit",
        submit="The worker has exited",
        does="records that its worker has exited, which starts the settle time now",
        done="Exit confirmed",
        effect="Records that the workers which had an item have exited. Its settle time starts now, and not when their"
        " lease ends. Earlier verdicts and answers no longer count.",
        condition="The table is attached. The item is unknown, and a worker that had it may still run.",
        states=(State.UNKNOWN,),
        leads_to=(State.UNKNOWN,),
        consequences=(
            "Fencewatch cannot check this. A worker that is only frozen can still make its call.",
            "The settle time starts now. Earlier verdicts and answers no longer count.",
        ),
        reasons=("Its process was killed", "Its host is gone"),
        roles=("operator",),
        comes_with="revoke",
        allows_batch=True,
        works_on_mirror=True,
        needs_mirror=True,
        command="record that the worker of an unknown item has exited, on an attached table",
        refusals={
            "not_attached": "Only for an attached table.",
            "no_worker_left": "No worker that had it is thought to run still.",
        },
    ),
    Verb(
        code="reconcile",
        button="Reconcile",
        does="asks the other system whether it happened",
        done="Reconcile started",
        next="The answer will appear below.",
        effect="Asks the target system whether the item took effect.",
        condition="The item is unknown. The job type has a lookup, and still uses the same system. No other reconcile of"
        " the item is running.",
        states=(State.UNKNOWN,),
        leads_to=(State.UNKNOWN,),
        changes=("closed",),
        template="reconcile.html",
        reasons=("Nobody knows whether it happened", "The other system works again"),
        roles=("operator",),
        allows_second_approver=True,
        allows_batch=True,
        works_on_mirror=True,
        command="ask the authoritative system; `work show` shows the answer",
        wakes=Process.RECONCILERS,
        refusals={
            "no_reconciler": "Fencewatch cannot ask its system. Find out what happened, then record a verdict.",
            "system_changed": "Its job type uses another system now. Find out what happened in the old system, then"
            " record a verdict.",
        },
    ),
    Verb(
        code="redrive",
        button="Run again",
        does="puts the same operation back in the queue (redrive)",
        done="Will run again",
        effect="Puts the item back to `queued`, with the same identity, and grants one more attempt.",
        condition="A lookup or a verdict says `did_not_happen` and has not expired, unless the job is safe to repeat. The"
        " item has had fewer attempts than `attempts_ceiling`, and its payload was not rejected. For type C, the"
        " provider still remembers the idempotency key. If nothing prevents a duplicate, as with type D, a second"
        " approver must agree unless the [approval rule](#approval-rules) is looser. A [last"
        " lookup](#the-last-lookup) must then find nothing. An item in `failed_terminal` needs no verdict, but"
        " must have [run out of attempts](#failed-items).",
        states=(State.UNKNOWN,),
        own_states=(State.FAILED_TERMINAL,),
        leads_to=(State.QUEUED,),
        changes=("max_attempts", "available_at", "cleared_for_attempt"),
        template="redrive.html",
        reasons=("The system says that it did not happen", "The cause is fixed"),
        roles=("operator",),
        allows_second_approver=True,
        allows_batch=True,
        works_on_mirror=True,
        command="run an item again, under the same operation id; an unknown one must not have happened",
        wakes=Process.WORKERS,
        refusals={
            "ceiling_reached": "It has no attempts left. Cancel it, or enqueue a new operation.",
            "redrive_failed_is_off": "Its job type treats a failure as final. If no program relies on that, give the"
            " job `redrive_failed=True` and deploy it. That also covers items that have failed already.",
            "may_have_acted": "Its work may have been done after all, because of a failover, a restore, a late"
            " report, a change of its job's target, or a suspected duplicate. Check the other system,"
            " then replace it or cancel it.",
            "payload_deleted": "Retention or an erasure has deleted its payload, or is about to. If it is still"
            " wanted, enqueue a new operation.",
            "payload_rejected": "Its producer team has rejected its payload. Only their approval lets it run again.",
            "key_window_over": "The provider may have forgotten its key, so a retry may send it again. Reconcile"
            " again, then record a verdict.",
        },
    ),
    Verb(
        code="run_elsewhere",
        button="Run elsewhere",
        submit="I will run it elsewhere",
        does="leaves the rerun to your queue’s own command",
        done="Left to your queue’s command",
        next="Whoever asked for this must run that command within an hour.",
        effect="Records that the user will run the item again with its queue's own command. For an hour, its row may leave"
        " the table without an alarm. The item stays `unknown` until it does.",
        condition="The table is attached. Fencewatch cannot run the row again, but its profile has a `rerun_command` for"
        " it. All other conditions of `redrive` apply, and the user needs that permission too.",
        states=(State.UNKNOWN,),
        leads_to=(State.UNKNOWN,),
        changes=("closed",),
        template="run_elsewhere.html",
        reasons=("The system says that it did not happen", "The cause is fixed"),
        roles=("operator",),
        comes_with="redrive",
        allows_second_approver=True,
        allows_batch=True,
        works_on_mirror=True,
        needs_mirror=True,
        command="record that you will run an item again with its queue's own command, on an attached table",
        refusals={"no_rerun_command": "Fencewatch can run this job again itself, or its queue's command cannot."},
    ),
    Verb(
        code="run_now",
        button="Run now",
        does="ends its wait for the next attempt",
        done="Due now",
        effect="Ends an item's wait for its next retry. It does not add an attempt.",
        condition="The item is queued, its last attempt has failed, and it is not due. Unless a repeat is harmless, the"
        " settle time is over, and a [last lookup](#the-last-lookup) finds nothing.",
        states=(State.QUEUED,),
        leads_to=(State.QUEUED,),
        changes=("available_at", "cleared_for_attempt"),
        template="run_now.html",
        reasons=("The cause is fixed", "The other system works again"),
        roles=("operator",),
        comes_with="redrive",
        allows_batch=True,
        works_on_mirror=True,
        command="make an item that waits for a retry due now",
        wakes=Process.WORKERS,
        refusals={"not_retrying": "It does not wait for a retry.", "already_due": "It is due already."},
    ),
    Verb(
        code="verdict",
        button="Record verdict",
        does="records what you found out yourself",
        done="Verdict recorded",
        effect="Records what a user found in the target system. If the effect happened, the item becomes `succeeded`. If"
        " it did not, the item stays `unknown`, but may now run again. If nobody can find out, the item is closed"
        " as unresolved.",
        condition="The settle time is over. If the job type has a lookup, Fencewatch has tried that first. The user gives"
        " evidence, unless nobody can find out. If the verdict contradicts the lookup, a second approver must"
        " agree. The item is unknown, or is [quarantined and may have acted](#a-quarantined-job-that-may-have-acted).",
        states=(State.UNKNOWN,),
        leads_to=(State.UNKNOWN, State.SUCCEEDED),
        changes=("closed",),
        inputs=(
            Choice(
                name="verdict",
                label="What happened",
                required=True,
                options=(
                    Option(value="happened", text="It happened.", consequence="The item succeeds."),
                    Option(
                        value="did_not_happen",
                        text="It did not happen.",
                        consequence="You can run it again or cancel it later.",
                    ),
                    Option(
                        value="cannot_tell",
                        text="Close as unresolved.",
                        consequence="Nobody can find out. The item stays unknown and needs no more action.",
                    ),
                ),
                refusals={"no_such_verdict": "Choose a verdict."},
            ),
            LongText(
                name="evidence",
                label="Evidence",
                hint="optional",
                placeholder="Which source you checked, when, and the result. No names, no ids",
                max_length=8000,
                refusals={
                    "evidence_missing": "Enter the evidence, in 1 to 8,000 characters. It is optional only if you"
                    " close the item as unresolved.",
                    "evidence_names_the_item": "The evidence contains an item's real id, or something in the form of"
                    " one, which must not be in the log. Use the item's digest, or only the id's last characters.",
                },
            ),
            Text(
                name="outcome_code",
                label="Outcome code, if it happened",
                hint="optional",
                placeholder="recorded_by_person",
                max_length=100,
                pattern=r"[A-Za-z0-9][A-Za-z0-9_.:\-]*",
                refusals={
                    "outcome_code_unfit": "An outcome code has 1 to 100 characters of A-Z, a-z, 0-9 and _.:-, and no"
                    " name of a person or an item."
                },
            ),
        ),
        consequences=("Your verdict is recorded with your name and the evidence.",),
        reasons=("Checked by hand", "Confirmed by the system's owner"),
        roles=("operator",),
        allows_second_approver=True,
        allows_batch=True,
        works_on_mirror=True,
        command="record what you found out yourself",
        refusals={"ask_first": "Reconcile first. If the system does not answer, you can record a verdict."},
    ),
    Verb(
        code="abandon",
        button="Cancel",
        submit="Cancel this item",
        does="ends it without another attempt",
        done="Cancelled",
        effect="Ends the item as `failed_terminal`. A queued or [running](#cancel-a-running-job) item that may have"
        " acted becomes `unknown`. A failed item is closed, and keeps its outcome.",
        condition="The item is queued, or a lookup or a verdict says `did_not_happen` and has not expired. For type C, that"
        " answer came after the settle time. A job that is safe to repeat needs no such answer, and always ends."
        " Except on an attached table, the item may also be claimed or failed.",
        states=(State.UNKNOWN, State.QUEUED),
        own_states=(State.CLAIMED, State.FAILED_TERMINAL),
        leads_to=(State.UNKNOWN, State.FAILED_TERMINAL),
        template="abandon.html",
        reasons=("No longer needed", "A new operation replaces it"),
        roles=("operator",),
        is_destructive=True,
        allows_second_approver=True,
        allows_batch=True,
        works_on_mirror=True,
        command="cancel an item without another attempt; an unknown one must not have happened",
    ),
)
