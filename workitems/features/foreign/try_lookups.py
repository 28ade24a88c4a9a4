"""Shows a lookup's trial, for `fencewatch keeper --check --try-lookups`. Nothing is stored."""

from collections.abc import Callable, Sequence

from fencewatch.workitems.features.foreign import guesses, trial
from fencewatch.workitems.features.foreign.lookup import LookUp
from fencewatch.workitems.features.foreign.rows import Rows
from fencewatch.workitems.jobs.providers.lookup_rules import EFFECTS
from fencewatch.workitems.jobs.reconcile import Answer
from fencewatch.workitems.states import Verdict


def try_out(job_type: str, look_up: LookUp, rows: Rows, *, say: Callable[[str], None]) -> bool:
    """Say what the lookup concludes, without any id, and the lines that it seems to lack. Raises SourceError.

    Return whether it passes its trial, and calls none of the successes undone.
    """
    tried = look_up.successes(None, rows)[: trial.SUCCESSES]
    successes = [trial.Control(row.values, look_up.find(row.values)) for row in tried]
    answers = [one.found.answer for one in successes]
    for answer in answers:
        say(f"A succeeded row: {_words(answer)}")
    result = trial.run(look_up, successes)
    # The reply about an unknown job also shows how the target pages, so it is asked for even if the trial has failed.
    identity = sorted(look_up.reader.ownership.identity)
    made_up = result.made_up or (trial.ask_about_made_up(look_up, successes[0].values, identity) if successes else None)
    if made_up:
        say(f"A made-up {' and '.join(identity)}: {_words(made_up.found.answer)}")
    if objection := result.objection:
        line = f" {objection['advice']}." if "advice" in objection else ""
        say(f"The lookup is not believed: {objection.get('error') or objection['but']}.{line}")
    elif not any(EFFECTS in answer.evidence for answer in answers):
        say("This lookup would not see a second effect.")
    if made_up:
        _suggest(job_type, look_up, [*successes, made_up], say)
    return not objection and all(answer.verdict != Verdict.DID_NOT_HAPPEN for answer in answers)


def _suggest(job_type: str, look_up: LookUp, controls: Sequence[trial.Control], say: Callable[[str], None]) -> None:
    """Say what the replies suggest. The last control is made up, and the others have succeeded."""
    *successes, made_up = (guesses.Sample(look_up.identifiers(one.values), one.found) for one in controls)
    if warning := guesses.warning_on_kind(job_type, successes):
        say(warning)
    elif lines := list(guesses.lines_to_add(job_type, look_up, successes, made_up)):
        say("The replies suggest these lines. Check each against the target's documentation, add it, and try again:")
        for line in lines:
            say(f"  {line}")


def _words(answer: Answer) -> str:
    evidence = answer.evidence
    cause = ", but ".join(str(evidence[key]) for key in ("answer", "but", "error") if evidence.get(key))
    count = f", {evidence[EFFECTS]} times" if evidence.get(EFFECTS, 1) != 1 else ""
    advice = f" {evidence['advice']}." if "advice" in evidence else ""
    return f"{answer.verdict.replace('_', ' ')} ({cause}{count}).{advice}"
