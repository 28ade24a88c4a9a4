"""User-facing messages for the database's refusal codes. Each says why an action was refused and what to do next."""

from collections.abc import Sequence

from fencewatch.workitems.operations.same_person import ONE_PERSON
from fencewatch.workitems.verbs import VERBS

_FAULTS_SHOWN = 5

# Codes shared by several actions. Codes specific to one action or input are declared with it in workitems/verbs.
_BECAUSE = {
    "no_such_item": "There is no such item, or you may not see it.",
    "no_such_job_type": "There is no job type with this name.",
    "not_permitted": "Your roles in this tenant do not allow this. Ask an administrator.",
    "sign_in_not_recent": "Its job type needs a recent sign-in. Confirm your sign-in, then try again. A token never"
    " counts; a command takes --sign-in NAME.",
    "token_missing": "This form is not valid for you. Reload the page and use the new form.",
    "token_reused": "This form was already submitted with different input. Reload the page for a new form.",
    "reason_missing": "Enter a reason of 1 to 2,000 characters.",
    "answered_no": "Its target system reported that it did not happen. Decide about it separately.",
    "reason_names_the_item": "The reason contains an item's real id, or something in the form of one, which must not"
    " be in the log. Use the item's digest, or only the id's last characters.",
    "changed_meanwhile": "It changed after you opened the page, so nothing was done. Check it again, then decide.",
    "action_failed": "This is an error in Fencewatch, not yours. The dashboard's log has the cause, or for a batch the"
    " keeper's log. Please report it.",
    "not_seen": "Something happened to it that your page did not show yet. Check it again, then decide.",
    "position_lost": "The database has failed over to another server since you opened the page. It may lack what the"
    " page showed. Check it again, then decide.",
    "position_missing": "This form does not say when its page was read. Check the page again, then decide.",
    "locked": "Another change still locks it, so nothing was done. Try again in a few seconds.",
    "not_unknown": "Only for unknown items.",
    "ended": "It has ended.",
    "unregistered": "Its job type is not registered, so no worker can run it.",
    "reconcile_runs": "A reconcile is running. Wait until it answers or expires.",
    "not_settled": "A call may still be running, so wait until the settle time is over.",
    "no_fresh_answer": "Reconcile first. This needs a valid answer that the effect did not happen.",
    "no_fresh_verdict": "Record a verdict first. This needs a valid verdict that the effect did not happen.",
    "already_happened": "The other system was asked once more, and says that it happened. The item has succeeded, and"
    " does not run again.",
    "lookup_found_record": "The other system was asked once more, and has a new record that may be this operation. So"
    " “it did not happen” no longer counts. Find out whose record it is. The item's page has the answer. If it is"
    " another's, record a verdict; reject a quarantined item first.",
    "lookup_unclear": "The other system was asked once more, and could not tell whether it happened. The item's page says"
    " why. Try again when that is solved, or find out yourself and record a new verdict.",
    "lookup_unanswered": "The other system must be asked once more, and no answer came in time. Check that the keeper or"
    " worker with its lookup runs and that the system is not slow, and try again.",
    "lookup_outdated": "The other system's answer was too old by the time of the write. Try again.",
    "lookup_runs": "The other system is being asked once more. Try again in a few seconds.",
    "second_person_needed": "This needs a second approver. Send a request.",
    "second_person_asked": "A request already waits for a second approver.",
    "one_person_is_enough": "This needs no second approver. Do it yourself.",
    "no_such_request": "There is no such request, or you may not see it.",
    "decided_already": "Another person decided first, or the request has ended because its item changed.",
    "request_expired": "The request expired. Send a new one if it is still needed.",
    "requester_may_no_longer": "The user who sent the request has lost the permission, their token was revoked,"
    " or their account was closed, reset or unconfirmed. Send a new request if it is still needed.",
    "all_changed": "Every job of this batch has changed since it was requested, so nothing would run. Cancel it.",
    "token_revoked": "This batch needs two users, and one of them decided with a token that is now revoked. Cancel it,"
    " and make a new one.",
    **ONE_PERSON,
    "own_request": "This is your own request, or that of an account with your e-mail address. Another person must decide.",
    "not_your_request": "Only the person who sent the request can withdraw it. Decline it instead.",
    "not_your_team": "It belongs to another producer team, which must decide. `fencewatch team add` adds users to a"
    " team.",
    "not_quarantined": "It is not quarantined, so its payload needs no decision.",
    "archived": "It is finished and in the archive, so nothing changes it any more.",
    "replaced_already": "A new operation already replaces it.",
    "looked_before_settled": "Reconcile again. An earlier call may still have been running when the system answered.",
    "first_run_waits": "Its producer team must approve or reject its first run.",
    "seen_to_already": "Another person marked these as seen, or new ones came in. The list is up to date now.",
    "tenant_closed": "This tenant is being erased, so none of its work can start.",
    "suspended": "No item can be changed while the database is suspended.",
    "not_offered": "This is not offered for an attached table, because your own programs decide about it.",
    "read_only": "Fencewatch cannot write to this table. The top of each page, and `fencewatch doctor`, say why.",
    "row_unreadable": "Its row cannot be read. Correct the row in your table, and Fencewatch reads it again.",
    "identity_shared": "Another row has the same tenant and operation id, or had them, and may have done the work. If it is"
    " still needed, enqueue it with your own program.",
    "gone": "Its row is no longer seen in the table.",
    "unreachable": "The table could not be reached, so nothing was done. Try again in a few seconds.",
    "table_refused": "The table refused the change by a constraint, trigger or policy, or a statement did not change"
    " exactly one row, so nothing was done. The dashboard's log names the cause.",
    "unsafe_for_row": "The table's profile rules this out for this row. The item's page says why.",
    "not_in_profile": "The table's profile lacks the key that this needs: write.requeue to run again or approve,"
    " write.run_now to run now, and write.park to take, cancel or reject.",
    "lease_not_expired": "Its lease has not run out. The table's profile cannot tell a heartbeat from a new claim, so"
    " only a row with an expired lease can be taken. With read.claim or read.fence, any row can.",
    "exit_not_confirmed": "Confirm that the worker has exited. If the job still runs there, it can happen twice.",
    "state_not_reached": "After the profile's write, read.state would not be the state that this action leads to, so"
    " nothing was done. Correct the profile.",
    "not_claimable": "After the profile's write, read.claimable would be false, so no worker would take the row."
    " Nothing was done. Check what else your claim requires, such as attempts that are left.",
    "still_claimable": "After the profile's write, read.claimable would be true, so a worker could still take the row."
    " Nothing was done. Correct the profile.",
    "attempts_changed": "The profile's write.run_now would change the row's attempts, so nothing was done. Correct the"
    " profile.",
    "identity_changed": "The write would change the row's tenant, operation id or payload, so nothing was done.",
    "unconfirmed": "A change was sent to the table, and its answer was lost. It may have been applied. Fencewatch finds"
    " that out, and writes it to the audit log. Look again in a few seconds.",
    "not_committed": "It was interrupted before the table committed it, so nothing was done.",
    "commit_unknown": "It was sent to the table, and the table's server can no longer tell whether it was committed.",
    "not_connected": "This process has no FENCEWATCH_ATTACHED_DATABASE_URL, so it cannot reach the table.",
    "has_no_rule": "Only a job type of an attached or adopted table has an approval rule.",
    "no_such_rule": "Choose a rule.",
    "not_in_all_tenants": "An approval rule holds in every tenant, so this needs the role of an operator or an approver"
    " in all of them.",
    "not_administrator": "Only an administrator who sees all tenants can loosen an approval rule.",
    "ruled_by_file": "The job types file has a target or second_person for this job type, which overrides the choice.",
    "not_one_job_type": "Jobs of different kinds may share this job type, so it cannot be harmless.",
    "has_lookup": "This job type has a lookup, which a harmless one would skip.",
    "rule_changed": "The approval rule has changed meanwhile.",
    "request_ended": "This request has been decided, replaced or has expired.",
    "no_such_verb": "There is no such action.",
}
_BECAUSE |= {
    because: sentence
    for verb in VERBS.values()
    for refusals in (verb.refusals, *(field.refusals for field in verb.inputs))
    for because, sentence in refusals.items()
}


def refusal_message(because: str | None, *, verb: str = "") -> str:
    """Return the message for a refusal code. An unknown code is returned with spaces for underscores.

    Given the refused action, `verb`, some messages say more, such as the key that a profile lacks for it.
    """
    if because == "not_in_profile" and verb:
        return f"The table's profile lacks write.{set_list_of(verb)}, which this needs."
    if (because, verb) == ("not_settled", "run_now"):
        return (
            "Its last call may still be running, so it waits for the settle time, by default a minute after that"
            " attempt. Only a harmless job need not wait."
        )
    return "" if because is None else _BECAUSE.get(because, because.replace("_", " "))


def set_list_of(verb: str) -> str:
    """Return the name of the profile's SET list without which, or for whose `why_not_…`, this action is refused."""
    return {"redrive": "requeue", "approve": "requeue", "run_now": "run_now"}.get(verb, "park")


def locked_by_worker(*, is_stalled: bool) -> str:
    """Return the refusal message for an item that is row-locked by its worker's open transaction.

    The message says when to retry: in seconds, or in a minute if the worker `is_stalled`, because PostgreSQL terminates
    a frozen worker's transaction soon after the lease expires.
    """
    if is_stalled:
        return "Its frozen worker still locks it, so nothing was done. Try again in a minute."
    return "Its worker locks it while it writes, so nothing was done. Try again in a few seconds."


def invalid_payload_message(faults: Sequence[str]) -> str:
    """Return a message that tells a user why a replacement payload was rejected, listing its first few `faults`."""
    if not faults:
        return refusal_message("payload_unfit")
    shown = "; ".join(faults[:_FAULTS_SHOWN])
    more = f"; and {len(faults) - _FAULTS_SHOWN} more" if len(faults) > _FAULTS_SHOWN else ""
    return f"Invalid payload. {shown}{more}. Correct it and send it again."
