"""Works out the lifecycle of a table that has a status column."""

import re

from fencewatch.workitems.mirror.profiles.drafting import lifecycle
from fencewatch.workitems.mirror.profiles.drafting.evidence import Evidence
from fencewatch.workitems.mirror.profiles.drafting.lifecycle import HOLDING, Assignments, Lifecycle, Stop, first_of
from fencewatch.workitems.mirror.profiles.drafting.vocabulary import FAILED, HANDED, RETRY, STATES, plain
from fencewatch.workitems.mirror.table import sql_text

_READ_AS = {RETRY: "queued", FAILED: "dead", "ended": "dead"}
_PARKING = ("unknown", "dead", FAILED, "ended")
_NEW_VALUE = "parked"
_LATER = ("scheduled", "delayed", "deferred")


class ByStatus:
    """Groups the status values by meaning. Of several values with one meaning, actions write the first."""

    def __init__(self, evidence: Evidence) -> None:
        self._evidence, self._status = evidence, evidence.fields["status"]
        self._words = self._words_of_values()
        self._meant = {
            meaning: [value for word in words.split() for value in self._words if self._words[value] == word]
            for meaning, words in STATES.items()
        }
        handed = self._meant.pop(HANDED)
        if (
            not self._meant["succeeded"]
            and evidence.having("done")
            and "dispatched" in str(evidence.fields["done"]).lower()
        ):
            self._meant["succeeded"] = handed
            evidence.doubts += [f"Is a row done once it is {value}? read.state assumes so." for value in handed]
        elif self._meant["succeeded"]:
            self._meant["claimed"] += handed
        if (
            evidence.default is not None
            and not self._meant["queued"]
            and evidence.default not in self._of(*self._meant)
        ):
            self._meant["queued"] = [evidence.default]
        self._retried = self._meant[FAILED] if self._are_failures_retried() else []

    def lifecycle(self) -> Lifecycle:
        """Return the lifecycle, and note the doubts about it."""
        evidence = self._evidence
        self._doubt_values()
        stop = self._stop()
        is_held = is_free = lease = ""
        if self._meant["claimed"]:
            lease = lifecycle.lease_of(evidence, self._among(self._meant["claimed"]))
        else:
            is_held, is_free, lease = lifecycle.holding(evidence, *HOLDING)
        waiting = self._of("queued", RETRY) + self._retried
        cases = [(is_held, "claimed")] if is_held else []
        if stop:
            cases.append((stop.condition, stop.state))
        if stop and stop.state == "unknown":  # a row that is postponed for ever may look leased, so test for that first
            cases.reverse()
        arms = {
            value: f"'{_READ_AS.get(meaning, meaning)}'" for meaning in self._meant for value in self._meant[meaning]
        }
        arms |= dict.fromkeys(waiting, first_of(cases, "queued"))
        if went_well := evidence.fields.get("went_well"):
            arms |= dict.fromkeys(self._meant["succeeded"], first_of([(went_well.is_set, "succeeded")], "dead"))
        state = "".join(f"\n    WHEN {self._sql(value)} THEN {sql}" for value, sql in arms.items())
        claimable = [self._among(waiting), *lifecycle.is_due(evidence), stop.opposite if stop else "", is_free]
        if not stop and evidence.limit.isdecimal():
            claimable.append(f"{evidence.fields['attempts']} < {evidence.limit}")
        found = Lifecycle(
            state=f"CASE {self._status}{state} END" if arms else f"{self._status}::text",
            claimable=" AND ".join(filter(None, claimable)),
            unfinished=self._unfinished(),
            lease=lease,
            limit=evidence.limit,
            moves=self._moves(stop),
        )
        if self._meant["claimed"]:
            found.held = self._among(self._meant["claimed"])
        elif is_held:
            found.held = f"{self._among(waiting)} AND {is_held}"
        if (polled := self._polled()) and (others := [one for one in self._meant["queued"] if one not in polled]):
            found.not_polled = self._among(others)
        self._doubt_parking(found, stop, waiting)
        found.unproven |= {"requeue": self._why_not_requeue(), "succeed": self._why_not_succeed()}
        return found

    def _doubt_parking(self, found: Lifecycle, stop: Stop | None, waiting: list[str]) -> None:
        """Set in `found` which dead rows may still run, and why a parked one may."""
        evidence, parking = self._evidence, self._parking()[:1]
        doubted = [value for value in dict.fromkeys(parking + self._of(FAILED, "ended")) if self._may_run_again(value)]
        if not waiting:
            found.unproven["park"] = (
                f"No value of {self._status.column.name} says which rows wait, so any may be claimed."
            )
        if stop and stop.state == "unknown":
            found.unproven["park"] = lifecycle.why_not_postpone(evidence, self._among(self._queued()[:1]))
        elif stop and not lifecycle.final_mark(evidence):
            found.failed, found.parks_as_failed = f"{self._among(waiting)} AND {stop.condition}", True
        elif not stop and doubted:
            found.failed, found.parks_as_failed = self._among(doubted[:1]), parking[0] in doubted
            found.also_failed = self._among(doubted[1:]) if doubted[1:] else ""
        if not stop and parking and parking[0] not in self._words and not self._polled():
            found.unproven["park"] = (
                "No value for a dead row was found, and no index shows that your claim skips a new one."
            )

    def _may_run_again(self, value: str) -> bool:
        """Return whether workers may claim rows with this value, although the draft reads them as parked."""
        if value in self._retried or value not in self._words:
            return False
        if value in self._polled() or value in self._of(FAILED, "ended"):
            return True
        # An index of unfinished rows that ignores the status suggests that the claim does too.
        indexes = [sql_text.names_in(one) for one in self._evidence.declared("index")]
        ends = {one.column.name for one in self._evidence.having("done")}
        return any(names & ends and self._status.column.name not in names for names in indexes)

    def _polled(self) -> set[str]:
        """Return the values in the conditions of those indexes that cover waiting rows."""
        indexed = [set(self._evidence.compared([one], "=")) for one in self._evidence.declared("index")]
        return {value for values in indexed if values & set(self._meant["queued"]) for value in values}

    def _queued(self) -> list[str]:
        """Return the values of waiting rows. The first is the likeliest to be claimed."""
        polled = self._polled()
        return sorted(
            self._of("queued", RETRY), key=lambda value: (value not in polled, value != self._evidence.default)
        )

    def _why_not_requeue(self) -> str:
        values, name = self._meant["queued"], self._status.column.name
        target = self._queued()[0] if self._queued() else None
        if target is None or target in self._polled():
            return ""
        if self._words.get(target) not in f"{STATES['queued']} {STATES[RETRY]}".split():
            return f"Nothing shows that workers claim a row whose {name} is {self._sql(target)}."
        others = [value for value in values if value != target and self._words[value] not in _LATER]
        if others or (self._words[target] in _LATER and len(values) > 1):
            return f"Your claim may take only one of these values of {name}: {', '.join(map(self._sql, values))}."
        return ""

    def _why_not_succeed(self) -> str:
        values = self._meant["succeeded"]
        if len(values) < 2 or self._words[values[0]].startswith(("succe", "complete", "done")):
            return ""
        return f"Workers may still take a row in one of these states: {', '.join(map(self._sql, values))}."

    def _words_of_values(self) -> dict[str, str]:
        """Return the word for each value. The column's comment may give those of numbers, as in `0 = pending`."""
        words = {value: plain(value) for value in self._evidence.values}
        comment = " ".join(self._evidence.declared("comment", self._status))
        if self._status.column.category == "N":
            named = re.findall(r"(-?\b[0-9]+) ?[=:-] ?([A-Za-z][A-Za-z_ -]*)", comment)
            words |= {number: plain(word) for number, word in named}
        return words

    def _are_failures_retried(self) -> bool:
        evidence, failed = self._evidence, self._meant[FAILED]
        if not failed or self._meant[RETRY] or not evidence.having("attempts", "left", "due"):
            return False
        indexed = [set(evidence.compared([condition], "=")) for condition in evidence.declared("index")]
        is_polled = any(values & set(failed) and values & set(self._meant["queued"]) for values in indexed)
        can_end = bool(lifecycle.final_mark(evidence))
        end = lifecycle.spent(evidence, evidence.limit)
        if end and not is_polled and (due := evidence.having("retry_due", "due")):
            is_polled = evidence.sample.value(
                f"bool_or({self._among(failed)} AND {end.opposite} AND {due[0].time} > now())"
            )
        if self._meant["dead"] or (is_polled and (end or can_end)):
            evidence.doubts.append(
                f"Do workers try rows again that are {failed[0]}? The draft assumes so. If not, they are dead."
            )
            return True
        hint = "An index suggests so, but not how often. " if is_polled else ""
        evidence.doubts.append(
            f"Do workers try rows again that are {failed[0]}? {hint}"
            "The draft reads them as dead. If they do, correct read.state, read.claimable and write.park."
        )
        return False

    def _parking(self) -> list[str]:
        return [value for value in self._of(*_PARKING) if value not in self._retried]

    def _stop(self) -> Stop | None:
        """Return how a waiting row is stopped if no status value does that.

        If no other column can stop it either, add a new status value, provided that the column accepts one.
        """
        evidence, column = self._evidence, self._status.column
        if self._parking() and (self._meant["dead"] or not self._retried):
            return None
        if dead := lifecycle.final_mark(evidence):
            return Stop("dead", dead.is_set, dead.is_unset, {dead: dead.now})
        if end := lifecycle.spent(evidence, evidence.limit):
            return end
        is_limited = evidence.declared("check", self._status) or evidence.declared("reference", self._status)
        if column.category != "S" or is_limited or re.search(r"\([1-5]\)", column.full_type):
            return lifecycle.postponed(evidence)
        value = _NEW_VALUE.upper() if "".join(self._words).isupper() else _NEW_VALUE
        self._meant["unknown"] = [value]
        evidence.doubts.append(
            f"No value for a dead row was found, so read.state has a new one for write.park, {value}. Can your code load it?"
        )
        return None

    def _moves(self, stop: Stop | None) -> dict[str, Assignments]:
        evidence, moves = self._evidence, {}
        queued = self._queued()
        targets = {
            "park": self._retried + queued if stop else self._parking(),
            "requeue": queued,
            "succeed": self._meant["succeeded"],
        }
        for name, values in targets.items():
            if values:
                moves[name] = {self._status: self._sql(values[0])}
        if "succeed" in moves:
            moves["succeed"] |= dict.fromkeys(evidence.having("went_well"), "true")
        if "park" in moves:
            value = targets["park"][0]
            stamped = evidence.having("dead") if value in self._of("dead", FAILED) else []
            stamped += [
                one
                for one in evidence.having("done")
                if evidence.is_tied(one, value) and self._is_kept(str(one), value)
            ]
            moves["park"] |= stop.assignments if stop else {one: one.now for one in stamped}
            error = evidence.fields.get("error")
            if error and error.column.category == "S" and evidence.is_tied(error, value):
                moves["park"][error] = f"coalesce({error}, 'parked')"
        return moves

    def _is_kept(self, column: str, value: str) -> bool:
        """Return whether all rows with the status `value` have `column` set. Without such rows, guess from its name."""
        seen = self._evidence.sample.value(f"bool_and({column} IS NOT NULL) FILTER (WHERE {self._among([value])})")
        return bool(re.search("(?i)fin|end|complet", column) if seen is None else seen)

    def _unfinished(self) -> str:
        if not self._meant["succeeded"]:
            return ""
        others = self._among(self._meant["succeeded"], operators=("<>", "NOT IN"))
        if went_well := self._evidence.fields.get("went_well"):
            others += f" OR {went_well.is_unset}"
        return others if self._status.column.is_not_null else f"{others} OR {self._status} IS NULL"

    def _doubt_values(self) -> None:
        evidence, name = self._evidence, self._status.column.name
        if others := [self._sql(value[:60]) for value in self._words if value not in self._of(*self._meant)]:
            evidence.doubts.append(
                f"These values of {name} are not understood: {', '.join(others)}. Add them to read.state."
            )
        for value in self._meant["queued"]:
            if self._words.get(value) not in STATES["queued"].split():
                evidence.doubts.append(
                    f"Does a row wait while {name} is {self._sql(value)}, its default? The draft assumes so."
                )
        if not evidence.allowed:
            lacking = " or ".join(state for state in ("queued", "claimed", "succeeded") if not self._meant[state])
            evidence.doubts.append(
                f"No constraint lists the values of {name}. Does your code write others than those in read.state?"
                + (f" None was found for {lacking}." if lacking else "")
            )

    def _of(self, *meanings: str) -> list[str]:
        return [value for meaning in meanings for value in self._meant[meaning]]

    def _sql(self, value: str) -> str:
        return (
            value
            if self._status.column.category == "N" and re.fullmatch("-?[0-9]+", value)
            else sql_text.literal(value)
        )

    def _among(self, values: list[str], *, operators: tuple[str, str] = ("=", "IN")) -> str:
        listed = ", ".join(map(self._sql, values))
        if len(values) > 1:
            return f"{self._status} {operators[1]} ({listed})"
        return f"{self._status} {operators[0]} {listed}" if values else "false"
