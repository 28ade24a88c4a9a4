"""Finds the reasons why a guessed SET list might pass Fencewatch's check, and still not do its job.

That check uses `read.claimable`, which is the same guess. So a list is drafted only if the table leaves no such reason.
Each reason is a sentence for the table's owner.
"""

import re
from collections.abc import Iterator, Mapping

from fencewatch.workitems.mirror.profiles.drafting import vocabulary
from fencewatch.workitems.mirror.profiles.drafting.evidence import Evidence
from fencewatch.workitems.mirror.profiles.drafting.lifecycle import HOLDING, Assignments, Lifecycle
from fencewatch.workitems.mirror.profiles.drafting.roles import kinds_of
from fencewatch.workitems.mirror.profiles.drafting.vocabulary import HISTORY_NAMES, plain
from fencewatch.workitems.mirror.table import sql_text
from fencewatch.workitems.mirror.table.catalog import Column

_ROWS_WITH_JSON = 200


def obstacles(evidence: Evidence, lifecycle: Lifecycle, lists: Mapping[str, Assignments]) -> dict[str, str]:
    """Return the first reason against each of these lists that has one."""
    of_all = [*_states_elsewhere(evidence), *_end_may_be_a_claim(evidence)]
    unexplained = unexplained_columns(evidence, lifecycle)
    found = {}
    for name, assignments in lists.items():
        reasons = [*of_all, lifecycle.unproven.get(name, "")]
        if name == "requeue":
            reasons += [*_rows_for_attempts(evidence), *_not_polled(evidence), *unexplained]
            reasons += [*_counter_unclear(evidence, lifecycle), *_held_back_elsewhere(evidence)]
        elif "status" not in evidence.fields and evidence.fields.get("done") in assignments:
            reasons += [*unexplained, *_end_unused(evidence)]
        elif name == "park" and lifecycle.parks_as_failed:
            reasons += unexplained
        if reason := next(filter(None, reasons), ""):
            found[name] = reason
    return found


def unexplained_columns(evidence: Evidence, lifecycle: Lifecycle) -> list[str]:
    """Return a reason for each column that has no role, and that may decide whether a row is claimed."""
    return [
        f"The draft does not know what {column.name} is for, and your claim may test it."
        for column in _unused_columns(evidence)
        if _may_control(evidence, lifecycle, column)
    ]


def _unused_columns(evidence: Evidence) -> list[Column]:
    """Return the columns that have no role, and that neither name a row nor follow from other columns."""
    known = {*(one.column.name for one in evidence.fields.values()), *evidence.declared("primary")}
    return [one for one in evidence.relation.columns.values() if one.name not in known and not one.is_generated]


def _may_control(evidence: Evidence, lifecycle: Lifecycle, column: Column) -> bool:
    """Return whether a column without a role may decide if a row is claimed."""
    name, is_set = plain(column.name), f"{column.quoted} IS NOT NULL"

    def some_row(condition: str, states: str) -> bool:
        return bool(evidence.sample.value(f"bool_or({condition} AND ({lifecycle.state}) {states})"))

    if column.category == "B":
        return True
    if column.category == "D" or "time" in kinds_of(column.name, column.type, column.category):
        if vocabulary.CLAIM_TIME_NAMES.search(name):
            return True
        if column.is_not_null or "now" in evidence.default_of(column) or "CURRENT" in evidence.default_of(column):
            # Each new row has such a time, so it can hold a row back only if workers clear it or move it ahead.
            is_changed = f"({column.quoted} <= now() + interval '1 minute') IS NOT TRUE"
            return column.category == "D" and some_row(is_changed, "IS NOT NULL")
        is_of_successes = some_row(is_set, "= 'succeeded'") and not some_row(is_set, "<> 'succeeded'")
        return not (is_of_successes and "status" in evidence.fields)
    if column.type in ("smallint", "integer", "bigint") and _may_count_runs(evidence, lifecycle, column):
        return True
    if vocabulary.INERT_NAMES.search(name):
        return False
    if vocabulary.CONTROL_NAMES.search(name):
        return True
    # A column that only rows with a run have is written by workers, and may be their mark on the row.
    is_empty_when_new = some_row("true", "= 'queued'") and not some_row(is_set, "= 'queued'")
    return is_empty_when_new and some_row(is_set, "IN ('claimed', 'dead')")


def _may_count_runs(evidence: Evidence, lifecycle: Lifecycle, column: Column) -> bool:
    """Return whether an integer may rise or fall with each run, so that a claim can limit it."""
    if vocabulary.NO_COUNTER_NAMES.search(plain(column.name)):
        return False

    def values_of(states: str) -> set[int]:
        found = f"array_agg(DISTINCT coalesce({column.quoted}, 0)) FILTER (WHERE ({lifecycle.state}) {states})"
        return set(evidence.sample.value(found) or ())

    default, of_dead = evidence.default_of(column), values_of("= 'dead'")
    if default.isdecimal():  # no enqueue need set such a column, so workers may
        return of_dead != {int(default)}
    of_waiting, of_run = values_of("= 'queued'"), of_dead or values_of("IN ('claimed', 'succeeded')")
    counts_up, counts_down = 0 in of_waiting and bool(of_run - {0}), 0 in of_dead and bool(of_waiting - {0})
    return counts_up or counts_down


def _states_elsewhere(evidence: Evidence) -> Iterator[str]:
    status = evidence.fields.get("status")
    for column in _unused_columns(evidence):
        if vocabulary.STATE_NAMES.fullmatch(plain(column.name)):
            yield f"{column.name} may be a state too, by which workers claim."
    for column in evidence.relation.columns.values() if status else ():
        if vocabulary.SCHEDULE_NAMES.search(plain(column.name)):
            yield f"{column.name} suggests that rows recur, and that the state only tells how the last run ended."
        if column.type in ("json", "jsonb", "text"):
            text = f"lower({column.quoted}::text)"
            repeats = f"""{text} ~ '(status|state)"' AND strpos({text}, '"' || lower({status}::text) || '"') > 0"""
            rows = evidence.sample.select(repeats, f"LIMIT {_ROWS_WITH_JSON}")
            if rows and all(is_repeated for (is_repeated,) in rows):
                yield f"The JSON in {column.name} repeats the state, and workers may read it there."
    own_words = evidence.relation.name.rpartition(".")[2].strip('"').rstrip("s")
    for table in evidence.declared("child"):
        name = plain(table.rpartition(".")[2]).replace(plain(own_words), "")
        if vocabulary.STATE_TABLE_NAMES.search(name) and not HISTORY_NAMES.search(name):
            yield f"A row in {table} may decide whether a job runs."


def _end_may_be_a_claim(evidence: Evidence) -> Iterator[str]:
    done = evidence.mark("done")
    if done and "status" not in evidence.fields and vocabulary.HANDED_NAMES.search(plain(done.column.name)):
        has_other_claim = evidence.having("lease", "locked", "busy", "started")
        if not has_other_claim and not evidence.having("error", "dead"):
            yield f"{done.column.name} may mean that a worker has got the row, and not that the work is done."


def _end_unused(evidence: Evidence) -> Iterator[str]:
    if done := evidence.mark("done"):
        is_indexed = any(done.column.name in sql_text.names_in(one) for one in evidence.declared("index"))
        if not is_indexed and not evidence.sample.value(f"bool_or({done.is_set})"):
            yield f"No row or index shows that workers skip a row with {done.column.name}."


def _rows_for_attempts(evidence: Evidence) -> Iterator[str]:
    reason = "Each attempt may have its own row. Then a later row may have done a dead one's work."
    relation, attempts = evidence.relation, evidence.fields.get("attempts")
    if HISTORY_NAMES.search(relation.name):
        yield reason
    unique = [set(index) for is_unique, index in relation.indexes if is_unique]
    ids = [one for one in _unused_columns(evidence) if plain(one.name).endswith("id")]
    of_work = {one.name for one in ids if vocabulary.WORK_ID_NAMES.search(plain(one.name))}
    if attempts and any(attempts.column.name in index for index in unique):
        yield reason
    if not of_work or any(index & of_work for index in unique):
        return
    if not attempts or re.search("(number|no|num)$", plain(attempts.column.name)):
        yield reason
    same_work = ", ".join([*(one.quoted for one in ids), *map(str, evidence.having("type"))])
    has_work = " AND ".join(f"{one.quoted} IS NOT NULL" for one in ids if one.name in of_work)
    if evidence.sample.select("1", f"WHERE {has_work} GROUP BY {same_work} HAVING count(*) > 1 LIMIT 1"):
        yield reason


def _not_polled(evidence: Evidence) -> Iterator[str]:
    for name in evidence.relation.columns:
        if vocabulary.BROKER_NAMES.search(plain(name)):
            yield f"{name} suggests that workers get their jobs from a broker, to which no write sends a message."
    is_polled = (
        evidence.having("due", "tried", "lease", "locked", "heartbeat", "token", "busy")
        or evidence.declared("index")
        or vocabulary.POLLED_TABLE_NAMES.search(evidence.relation.name)
    )
    if not is_polled:
        yield "Nothing shows that workers poll this table. It may only record jobs that a broker delivers."


def _counter_unclear(evidence: Evidence, lifecycle: Lifecycle) -> Iterator[str]:
    """Yield why setting the count of attempts back to its start may not give a row another attempt."""
    attempts = evidence.fields.get("attempts")
    if not attempts or "limit" in evidence.fields:
        return
    name, start = attempts.column.name, evidence.first_count

    def count(aggregate: str, state: str) -> int | None:
        found: int | None = evidence.sample.value(
            f"{aggregate}(coalesce({attempts}, 0)) FILTER (WHERE ({lifecycle.state}) = '{state}')"
        )
        return found

    of_waiting, of_dead = count("min", "queued"), count("max", "dead")
    falls = of_waiting is not None and of_dead is not None and of_dead <= start < of_waiting
    # Where a count says whether a row waits, a row at 0 may be a new one or a dead one.
    has_new_row = "status" in evidence.fields and of_waiting == 0
    is_unclear = "tri" in name.lower() or "try" in name.lower()
    if falls or (is_unclear and not evidence.default_of(attempts.column) and not has_new_row):
        yield f"{name} may count the attempts that are left, and not those that were made."
    for table in evidence.declared("child with attempts"):
        yield f"{table} may have a row for each value of {name}, so that the count cannot start again."


def _held_back_elsewhere(evidence: Evidence) -> Iterator[str]:
    if not evidence.having(*HOLDING, "heartbeat"):
        for table in evidence.declared("locks"):
            yield f"A row in {table} may keep workers away from a job that waits again."
    for table in evidence.declared("parent with state"):
        if vocabulary.PARENT_NAMES.search(table):
            yield f"Your claim may also test the state of the job's row in {table}."
