"""The advice that goes with a lookup's "cannot tell": the line in the file of job types that would settle it."""

import json
from collections.abc import Collection, Mapping

from fencewatch.workitems.jobs.classification.outcome import Outcome

STATUS_KEYS = {"happened": "succeeded", "did_not_happen": "refused", "pending": "pending"}  # and their outcomes' kinds
ABSENCE = 'If this lookup sees every call of your workers, write not_found = "did not happen"'
CHECK = "Check the address, the account and the statuses: fencewatch keeper --check --try-lookups"
MATCH = (
    "Let your workers send a value that no other operation has, and name its field, as in"
    ' match = { "metadata.operation_id" = "{operation_id}" }'
)
MEMORY = 'Say how long the target keeps its records, as in remembers_records = "45d"'
PAGING = (
    "Say how the target pages, as in paging = { size = 100 }. For a suggestion, run"
    " fencewatch keeper --check --try-lookups"
)
PARTS = 'Name the field that the parts of one effect share, as in effect_field = "message.id"'
_NAME_FIELD = 'Name its place, as in status_field = "refund.state"'
_DOUBTS = {
    "no_status": {
        "answer": "the record has no status",
        "advice": f'{_NAME_FIELD}. If a record with an id proves the effect, write without_status = "happened"',
    },
    "mixed_statuses": {"answer": "the record has statuses that disagree", "advice": _NAME_FIELD},
    "error_in_reply": {"answer": "the reply names an error, or a failure without an id", "advice": _NAME_FIELD},
    "no_field": {"answer": "the record lacks the file's status_field"},
    "anonymous": {"answer": "the reply's status may be that of the request", "advice": _NAME_FIELD},
    "of_search": {
        "answer": "the reply's status may be that of a search",
        "advice": 'Name a field of the record, as in match = { reference = "{operation_id}" }. If the record is deeper'
        " in the reply, set list_field or status_field",
    },
    "parts_differ": {"answer": "its parts have statuses that disagree"},
    "no_effect_field": {"answer": "a record lacks the file's effect_field"},
    "retried": {"answer": "it failed", "but": "the target may try it again by itself"},
}


def on_address(key: str) -> str:
    """Return the advice for a single record that may be another operation's. `key` is "url" or "query"."""
    return f'{MATCH}. If the {key} itself names this operation alone, write match = "{key}"'


def on_columns(columns: Collection[str]) -> str:
    """Return the advice for a lookup with these undeclared columns."""
    names = sorted(columns)
    return (
        f"If no attempt changes {' or '.join(names)}, write same_for_all_attempts = {json.dumps(names)}."
        " List a column that names an account in account = [...] instead"
    )


def on_successes(placeholders: Collection[str]) -> str:
    """Return the advice for a lookup that has no success to be tested on."""
    return f"Name an earlier operation that has happened, as in {success_line(placeholders)}"


def success_line(placeholders: Collection[str]) -> str:
    """Return the form of `known_success` for a lookup with these placeholders."""
    return f"known_success = {{ {''.join(f'{name} = "…", ' for name in sorted(placeholders))}at = YYYY-MM-DD }}"


def on_record(outcome: Outcome, named: Mapping[str, str]) -> dict[str, str]:
    """Return the evidence for a record that settles nothing, if the file has `named` these statuses."""
    code, _, status = outcome.code.partition(":")
    if code != "unknown_status":
        return _DOUBTS.get(code, {"answer": code or outcome.kind})
    lines = {
        key: json.dumps([*(word for word in named if named[word] == kind), status or "THE STATUS"])
        for key, kind in STATUS_KEYS.items()
    }
    return {
        "answer": f"the file does not name the status {status}".strip(),
        "advice": f"If it proves this job's effect, write happened = {lines['happened']}. If it is a final failure,"
        f" write did_not_happen = {lines['did_not_happen']}",
    }
