"""The status values that providers use for an operation, in lower case.

Any other value means doubt. `charged_back`, `reversed` and `partially_delivered` are omitted on purpose, because part
of the effect has happened.
"""

SUCCEEDED = frozenset(
    {
        *("complete", "completed", "done", "ok", "processed", "succeeded", "success", "successful"),
        *("authorised", "authorized", "captured", "confirmed", "paid", "refunded", "settled"),
        *("delivered", "read", "sent"),
        "requires_capture",  # Stripe: authorised
        *("partially_captured", "partially_refunded"),  # PayPal: it happened, and something else has followed
        "paid_out",  # GoCardless
        "outgoing_payment_sent",  # Wise
    }
)
PENDING = frozenset(
    {
        *("accepted", "approved", "created", "in_progress", "open", "pending", "processing", "queued", "received"),
        *("scheduled", "sending", "submitted"),
        *("in_transit", "requires_action", "requires_confirmation", "requires_payment_method"),  # Stripe
        *("challengeshopper", "identifyshopper", "presenttoshopper", "redirectshopper"),  # Adyen
        *("onhold", "payer_action_required", "saved", "unclaimed"),  # PayPal
        *("pending_customer_approval", "pending_submission"),  # GoCardless
        *("funds_converted", "incoming_payment_initiated", "incoming_payment_waiting"),  # Wise
        "bounced_back",  # Wise: it is then sent again, or cancelled
    }
)
CANCELLED = frozenset({"canceled", "cancelled", "voided"})
REFUSED = CANCELLED | {
    *("declined", "denied", "expired", "failed", "failure", "refused", "rejected", "undelivered"),
    *("bounced", "customer_approval_denied", "funds_returned"),  # GoCardless
    "funds_refunded",  # Wise
}
# The statuses that a call aims at, by the last segment of its path.
ASKED_FOR = {
    "cancel": CANCELLED,
    "void": CANCELLED,
    "decline": {"declined"},
    "deny": {"denied"},
    "expire": {"expired"},
    "reject": {"rejected"},
}
