"""The status values that mean the same at every provider, in lower case. All others must be declared."""

SUCCEEDED = frozenset({"succeeded", "paid"})
MEANINGS = {**dict.fromkeys(SUCCEEDED, "succeeded"), "pending": "pending", "failed": "refused"}
CANCELLED = frozenset(
    {"canceled", "cancelled", "voided"}
)  # a success or a refusal, depending on what the call asked for
