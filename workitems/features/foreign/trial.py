"""Tries a job type's lookup on rows that have succeeded, for `fencewatch keeper --check --try-lookups`. Nothing is stored."""

import re
import secrets
from collections.abc import Callable
from dataclasses import replace
from uuid import uuid4

from fencewatch.workitems.features.foreign import advice, guesses
from fencewatch.workitems.features.foreign.lookup import LookUp
from fencewatch.workitems.features.foreign.rows import Row, Rows
from fencewatch.workitems.jobs.providers.lookup_rules import EFFECTS
from fencewatch.workitems.jobs.reconcile import Answer
from fencewatch.workitems.states import Verdict

_TRIED = 3


def try_out(job_type: str, look_up: LookUp, rows: Rows, *, say: Callable[[str], None]) -> bool:
    """Say what the lookup concludes, without any id, and the lines that it seems to lack. Raises SourceError.

    Return whether it tells a success from an operation that never ran.
    """
    successes = look_up.successes(None, rows)[:_TRIED]
    if not successes:
        say("No succeeded row has the values that the lookup needs, so it was not tried.")
        say(f"{advice.on_successes(look_up.placeholders)}.")
        return False
    answers = [look_up.ask(row, rows) for row in successes]
    for answer in answers:
        say(f"A succeeded row: {_words(answer)}")
    values = successes[0].values
    made_up = {name: _unlike(values[name] or "") for name in look_up.reader.ownership.identity}
    never_ran = replace(successes[0], values={**values, **made_up}, age=0.0, attempts=1)
    other = look_up.ask(never_ran, rows)
    say(f"A made-up {' and '.join(sorted(made_up))}: {_words(other)}")
    verdicts = {answer.verdict for answer in answers}
    if Verdict.HAPPENED in verdicts and not any(EFFECTS in answer.evidence for answer in answers):
        say("This lookup would not see a second effect.")
    _suggest(job_type, look_up, [*successes, never_ran], say)
    return Verdict.HAPPENED in verdicts and Verdict.DID_NOT_HAPPEN not in verdicts and other.verdict != Verdict.HAPPENED


def _suggest(job_type: str, look_up: LookUp, rows: list[Row], say: Callable[[str], None]) -> None:
    """Say what the replies about `rows` suggest. The last row is made up, and the others have succeeded."""
    *successes, made_up = (guesses.Sample(look_up.identifiers(row.values), look_up.find(row.values)) for row in rows)
    if warning := guesses.warning_on_kind(job_type, successes):
        say(warning)
    elif lines := list(guesses.lines_to_add(job_type, look_up, successes, made_up)):
        say("The replies suggest these lines. Check each against the target's documentation, add it, and try again:")
        for line in lines:
            say(f"  {line}")


def _unlike(value: str) -> str:
    """Return another value of the same form, so that the target does not refuse it as malformed."""
    if value.isdecimal():
        return str(2_000_000_000 + secrets.randbelow(100_000_000))
    if re.fullmatch(r"[0-9a-f]{8}-[0-9a-f-]{27}", value):
        return str(uuid4())
    return re.sub(r"([0-9A-Za-z]{8})?$", secrets.token_hex(4), value, count=1)


def _words(answer: Answer) -> str:
    evidence = answer.evidence
    cause = ", but ".join(str(evidence[key]) for key in ("answer", "but", "error") if evidence.get(key))
    count = f", {evidence[EFFECTS]} times" if evidence.get(EFFECTS, 1) != 1 else ""
    advice = f" {evidence['advice']}." if "advice" in evidence else ""
    return f"{answer.verdict.replace('_', ' ')} ({cause}{count}).{advice}"
