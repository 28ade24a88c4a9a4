"""The status values that the default classifier knew before they had to be declared. The lists never grow.

They apply to an `Api` of the project's own, so that its jobs keep their results. Each use warns.
"""

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import httpx

from fencewatch.compat import warn_once
from fencewatch.workitems.jobs.classification.json_replies import at, list_at, request_of
from fencewatch.workitems.jobs.classification.sdk import UNKNOWN_REQUEST
from fencewatch.workitems.jobs.classification.statuses import CANCELLED

MEANINGS = {
    status: meaning
    for meaning, statuses in {
        "succeeded": "complete completed done ok processed success successful captured confirmed refunded settled"
        " delivered read sent paid_out outgoing_payment_sent",
        # A hold or a part is a success only for a call that asked for no more.
        "unknown": "authorised authorized requires_capture partially_captured partially_refunded",
        "pending": "accepted approved created in_progress open processing queued received scheduled sending submitted"
        " in_transit requires_action requires_confirmation requires_payment_method challengeshopper identifyshopper"
        " presenttoshopper redirectshopper onhold payer_action_required saved unclaimed pending_customer_approval"
        " pending_submission funds_converted incoming_payment_initiated incoming_payment_waiting bounced_back",
        "refused": "canceled cancelled voided declined denied expired failure refused rejected undelivered bounced"
        " customer_approval_denied funds_returned funds_refunded",
    }.items()
    for status in statuses.split()
}
# The statuses that a call aims at, by the last segment of its path.
_ASKED_FOR = {
    "cancel": CANCELLED,
    "void": CANCELLED,
    "decline": {"declined"},
    "deny": {"denied"},
    "expire": {"expired"},
    "reject": {"rejected"},
}
_SETS_STATUS = re.compile(rb'\b(?:status|state)(?:=|":\s{0,9}")(\w{1,40})', re.IGNORECASE)


def meaning_of(status: str, response: httpx.Response, body: Mapping[str, Any]) -> str:
    """Return what an undeclared status has always meant: succeeded, pending, refused, asked_for, ambiguous or unknown."""
    if "resultCode" in body and "pspReference" in body and status in ("cancelled", "error"):  # Adyen
        return "refused"
    meaning, request = MEANINGS.get(status, "unknown"), request_of(response)
    if meaning != "refused":
        return meaning
    if request is UNKNOWN_REQUEST:
        return "ambiguous" if status in CANCELLED else meaning
    return "asked_for" if _asks_for(request, status) else meaning


def meaning_with_warning(status: str, response: httpx.Response, body: Mapping[str, Any]) -> str:
    """Return `meaning_of` an undeclared status, and warn if that decides anything."""
    meaning = meaning_of(status, response, body)
    if meaning not in ("unknown", "ambiguous"):
        argument = "succeeded" if meaning == "asked_for" else meaning
        warn_once(
            f'No Api declares the status "{status}", so it counts as {argument} by an old list of words. If that is'
            f' right, declare it: classify=lambda reply: classify(reply, {argument}={{"{status}"}}).'
        )
    return meaning


def statuses_of_parts(body: Mapping[str, Any]) -> list[str]:
    """Return the status of each payment in a PayPal order or payout batch, whose own status can hide a decline."""
    if at(body, "batch_header", "batch_status") == "SUCCESS":
        items = list_at(body, "items") if body.get("total_pages") in (None, 1) else []
        return [str(at(item, "transaction_status")).lower() for item in items] or ["pending"]
    if body.get("status") != "COMPLETED":
        return []
    payments = [at(unit, "payments") for unit in list_at(body, "purchase_units")]
    parts = [part for of in payments for part in list_at(of, "captures") or list_at(of, "authorizations")]
    return ["authorized" if at(part, "status") == "CREATED" else str(at(part, "status")).lower() for part in parts]


def _asks_for(request: httpx.Request, status: str) -> bool:
    """Return whether `status` is the one that the request intended, such as `canceled` for POST /payments/7/cancel."""
    if request.method == "GET":
        return False
    verb = "cancel" if request.method == "DELETE" else request.url.path.rstrip("/").rpartition("/")[2]
    if status in _ASKED_FOR.get(verb, ()):
        return True
    with suppress(httpx.RequestNotRead):
        sets = {word.decode().lower() for word in _SETS_STATUS.findall(request.content)}
        return status in sets and (status in CANCELLED or request.method in ("PATCH", "PUT"))
    return False
