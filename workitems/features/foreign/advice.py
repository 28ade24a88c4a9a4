"""The advice that goes with a lookup's "cannot tell": the line in the file of job types that would settle it."""

import json
from collections.abc import Collection, Mapping

from fencewatch.workitems.jobs.classification.classifier import HEARD_OF
from fencewatch.workitems.jobs.classification.outcome import Outcome
from fencewatch.workitems.jobs.classification.statuses import CANCELLED

STATUS_KEYS = {"happened": "succeeded", "did_not_happen": "refused", "pending": "pending"}  # and their outcomes' kinds
ABSENCE = 'If this lookup sees every call of your workers, write not_found = "did not happen"'
ANY_ID = "Let the query return no row for an id that it does not know, and no error, as with column::text = :value"
UNKNOWN_ID = (
    'If the target answers so for each id that it does not know, quote that reply: not_found_text = "ITS WORDS"'
)
USE_THE_ID = "Correct url or query, so that its result depends on the job's id"
MATCH = (
    "Let your workers send a value that no other operation has, and name its field, as in"
    ' match = { "metadata.operation_id" = "{operation_id}" }'
)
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
    """Return the advice for a lookup that has no success to be tried on."""
    return f"Name an earlier operation that has happened, as in {success_line(placeholders)}"


def on_missed_success(placeholders: Collection[str]) -> str:
    """Return the advice for a lookup that does not find a job which has succeeded."""
    return (
        "Check the address and the account, with fencewatch keeper --check --try-lookups. If they are right, name an"
        f" operation that happened shortly before, as in {success_line(placeholders)}"
    )


def on_unique(columns: Collection[str]) -> str:
    """Return the advice for a lookup that names a job by these columns, and not by its id."""
    names = sorted(columns)
    return (
        f"If no other job ever has the same {' and '.join(names)}, not even a deleted one, write"
        f" unique = {json.dumps(names)}. Otherwise let your workers send the job's id, and look that up"
    )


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
    if_success = f"If it proves this job's effect, write happened = {lines['happened']}. "
    if_final = f"If it is a failure that the target never retries, write did_not_happen = {lines['did_not_happen']}"
    return {
        "answer": f"the file does not name the status {status}".strip(),
        "advice": if_final if HEARD_OF.get(status) == "refused" and status not in CANCELLED else if_success + if_final,
    }
