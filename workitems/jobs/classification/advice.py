"""The `classify=` that would settle a 2xx response which no classifier could judge. The log and the pages show it."""

import re

_BY_STATUS = 'classify=lambda reply: classify(reply, succeeded={{"{}"}})'
_BY_CONDITION = "classify=lambda reply: Outcome.succeeded() if {} else classify(reply)"
_CONDITIONS = {
    **dict.fromkeys(("no_status", "unparseable_reply"), "reply.is_success"),
    **{f"http_{status}": f"reply.status_code == {status}" for status in (202, 206, 207)},
    **dict.fromkeys(("error_in_reply", "mixed_statuses"), "…"),  # only the job's developers can tell these apart
}


def with_status(code: str, status: str) -> str:
    """Return an outcome code followed by the provider's status, unless that may be free text or an id."""
    return f"{code}:{status}" if re.fullmatch(r"[a-z][a-z_.-]{0,39}", status) else code


def classify_for(code: str) -> str:
    """Return the option of `Api` that makes a reply with this outcome code a success, or "" if none should."""
    kind, _, status = code.removeprefix("ambiguous:").partition(":")
    if kind in ("unknown_status", "unclear_status"):
        return _BY_STATUS.format(status or "…")
    return _BY_CONDITION.format(_CONDITIONS[kind]) if kind in _CONDITIONS else ""
