"""The `classify=` that would settle a 2xx response which no classifier could judge. The log and the pages show it."""

import re

_BY_STATUS = 'classify=lambda reply: classify(reply, succeeded={{"{}"}})'
_ANY_REPLY = "classify=lambda reply: Outcome.succeeded() if reply.is_success else classify(reply)"


def with_status(code: str, status: str) -> str:
    """Return an outcome code followed by the provider's status, unless that may be free text, which names a person."""
    return f"{code}:{status}" if re.fullmatch(r"[a-z][a-z0-9_.-]{0,39}", status) else code


def classify_for(code: str) -> str:
    """Return the option of `Api` that makes a reply with this outcome code a success, or "" if none should."""
    kind, _, status = code.removeprefix("ambiguous:").partition(":")
    if kind in ("unknown_status", "unclear_status"):
        return _BY_STATUS.format(status or "…")
    return _ANY_REPLY if kind in ("no_status", "unparseable_reply") else ""
