"""Works out the lifecycle of a table without a status, in which times, flags and counters mark the state."""

from fencewatch.workitems.mirror.profiles.drafting import lifecycle
from fencewatch.workitems.mirror.profiles.drafting.evidence import Evidence
from fencewatch.workitems.mirror.profiles.drafting.fields import Field
from fencewatch.workitems.mirror.profiles.drafting.lifecycle import HOLDING, Lifecycle, Stop, first_of

_LEAST_LIMIT = 3


def by_marks(evidence: Evidence) -> Lifecycle:
    """Return the lifecycle, and note the doubts about it."""
    done, dead, cancelled = (evidence.mark(role) for role in ("done", "dead", "cancelled"))
    limit = evidence.limit or ("" if dead else _limit_reached(evidence))
    stop = lifecycle.spent(evidence, limit) or lifecycle.postponed(evidence)
    if dead:
        evidence.doubts.append(
            f"Does your claim skip every row with {dead.column.name}? The draft reads those as dead."
        )
        stop = Stop("dead", dead.is_set, dead.is_unset, {dead: dead.now})
    found = Lifecycle(state="", claimable="", limit=limit, moves={"requeue": {}})
    cases = [(cancelled.is_set, "failed_terminal")] if cancelled else []
    cases += _endings(evidence, found)
    stopped = [(stop.condition, stop.state)] if stop else []
    is_held, is_free, found.lease = lifecycle.holding(evidence, *HOLDING, "heartbeat", "started")
    held = [(is_held, "claimed")] if is_held else []
    # A claim may count its attempt when it starts, so test for a held row before testing for used-up attempts.
    cases += stopped + held if dead or (stop and stop.state != "dead") else held + stopped
    waits = [one.is_unset for one in (done, cancelled) if one] + [stop.opposite if stop else ""]
    found.state = first_of(cases, "queued", between="\n    ")
    found.claimable = " AND ".join(filter(None, (*waits, *lifecycle.is_due(evidence), is_free))) or "true"
    is_open = [one.is_unset for one in (done, cancelled) if one]
    if is_held:
        found.held = " AND ".join((is_held, *is_open, *([dead.is_unset] if dead else [])))
    if stop and stop.state == "dead" and not (dead and _is_final(evidence, dead)):
        found.failed = " AND ".join((stop.condition, *is_open))
    if stop and (dead or "park" not in found.moves):
        found.moves["park"], found.parks_as_failed = dict(stop.assignments), bool(found.failed)
        if stop.state == "unknown":
            found.unproven["park"] = lifecycle.why_not_postpone(evidence, " AND ".join(is_open) or "true")
    return found


def _is_final(evidence: Evidence, dead: Field) -> bool:
    """Return whether the name of the column that marks a dead row, or an index of waiting rows, says that it is final."""
    return bool(lifecycle.final_mark(evidence)) or any(dead.is_unset in one for one in evidence.declared("index"))


def _endings(evidence: Evidence, found: Lifecycle) -> list[tuple[str, str]]:
    """Return the (condition, state) pairs for rows that have ended. Also sets `found.moves` and `found.unfinished`."""
    done, dead, error = (evidence.mark(role) for role in ("done", "dead", "error"))
    if not done:
        fate = "waits for its next time" if lifecycle.is_recurring(evidence) else "is deleted"
        evidence.doubts.append(f"No column marks a success. The draft assumes that a finished row {fate}.")
        if flags := [name for name, column in evidence.relation.columns.items() if column.category == "B"]:
            evidence.doubts.append(f"If {' or '.join(flags)} marks a success, say so in read.state and read.claimable.")
        return []
    found.moves["succeed"], found.unfinished = {}, done.is_unset
    if went_well := evidence.fields.get("went_well"):
        found.moves |= {"succeed": {went_well: "true"}, "park": {done: done.now, went_well: "false"}}
        found.unfinished += f" OR {went_well.is_unset}"
        return [(f"{done.is_set} AND {went_well.is_set}", "succeeded"), (done.is_set, "dead")]
    # Where rows are tried again, an error may be that of an earlier attempt.
    is_neutral = done.column.name.lower().startswith(("fin", "end"))
    failure = (
        (dead or error) if is_neutral or not evidence.having("attempts", "left") else lifecycle.final_mark(evidence)
    )
    if not failure:
        evidence.doubts.append(f"Is {done.column.name} set only on success? read.state assumes so.")
        return [(done.is_set, "succeeded")]
    evidence.doubts.append(
        f"Has a row with both {done.column.name} and {failure.column.name} failed? read.state assumes so."
    )
    found.moves |= {"succeed": {failure: failure.empty}, "requeue": {failure: failure.empty}}
    if failure is error and error.column.category == "S":
        found.moves["park"] = {done: done.now, error: "'parked'"}
    found.unfinished += f" OR {failure.is_set}"
    return [(f"{done.is_set} AND {failure.is_set}", "dead"), (done.is_set, "succeeded")]


def _limit_reached(evidence: Evidence) -> str:
    """Guess the attempt limit from the count at which rows stay unfinished, or return "".

    There is no guess if no column marks a success: such a queue is assumed to delete its rows, also the dead ones.
    """
    attempts, done = evidence.fields.get("attempts"), evidence.mark("done")
    if not attempts:
        return ""
    most = evidence.sample.value(f"max({attempts})") or 0
    # A row that was tried lately, or soon will be, may only be the one that has failed most often so far.
    times = [one.time for one in evidence.having("tried", "updated", "due", "retry_due")]
    is_idle = [f"({lifecycle.latest(times)} > now() - interval '1 hour') IS NOT TRUE"] if times else []
    stays = done and " AND ".join((done.is_unset, f"{attempts} = {most}", *is_idle))
    is_reached = stays and most >= _LEAST_LIMIT and evidence.sample.value(f"bool_or({stays})")
    assumed = f"{most}, the highest in the table" if is_reached else "that no row stays behind for that reason"
    evidence.doubts.append(f"At which value of {attempts.column.name} do workers give up? The draft assumes {assumed}.")
    if is_reached:
        evidence.doubts.append(f"If they go on after {most}, rows that show as dead still run.")
    return str(int(most)) if is_reached else ""
