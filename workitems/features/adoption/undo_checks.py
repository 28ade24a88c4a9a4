"""The checks that can block `fencewatch adopt --undo`. Each returns messages that state the obstacle and the fix."""

from datetime import datetime
from typing import Any

from psycopg.sql import Literal

from fencewatch.workitems.db.guards import execute_script
from fencewatch.workitems.features.adoption.original import Original, ours
from fencewatch.workitems.identifiers import show

# Rows that only the guard and the policies protect from being claimed, as (condition, explanation, fix). The first
# matching condition applies.
_BLOCKING_ROWS = (
    (
        "job_type <> ALL (fencewatch.foreign_types())",
        "are of a job type that the table's own workers never saw",
        "let Fencewatch's workers finish them",
    ),
    (
        "start_when_approved IS NOT NULL",
        "wait for the approval of their first run",
        "approve or reject them",
    ),
    (
        "state = 'queued' AND pending_since IS NOT NULL",
        "are pending at their provider",
        "wait until they have ended",
    ),
    (
        "effect_fence IS NOT NULL OR state = 'claimed' AND stamping_fence = fence",
        "were begun or are held by a worker of Fencewatch, so they may have acted",
        "let Fencewatch's workers finish them",
    ),
    (
        "NOT fencewatch.is_foreign(job_type) AND fencewatch.may_be_lost(enqueue_timeline, fencewatch.timeline())",
        "may have acted under a claim that a failover lost",
        "let Fencewatch's workers finish them, or confirm by `fencewatch failover` that nothing was lost",
    ),
    (
        "fencewatch.may_have_run(work_item, (SELECT fencewatch.restored_timeline()))",
        "may have run before the database was restored",
        "let `fencewatch keeper` make them unknown, and decide about them",
    ),
    (
        "(SELECT fencewatch.suspension()) IS NOT NULL",
        "wait because the database is suspended",
        "run `fencewatch doctor`",
    ),
    (
        (
            "job_type IN (SELECT name FROM fencewatch.job_type WHERE held_until > clock_timestamp())"
            " OR (job_type, tenant_digest) IN (SELECT h.job_type, h.tenant_digest FROM fencewatch.tenant_holds() h)"
        ),
        "are paused with their job type",
        "resume the job type",
    ),
    (
        "job_type = ANY ((SELECT fencewatch.held_types())::text[])",
        "are paused, because their provider asked for it or the key record has expired",
        "wait for the end of the pause, or renew the key record",
    ),
    (
        "state = 'queued' AND available_at > (SELECT clock_timestamp())",
        "are not due yet",
        "wait until {due:%Y-%m-%d %H:%M:%S} UTC",
    ),
)

_OTHERS = """
SELECT 'The tenant ' || label || ' lives in the database ' || coalesce(lives_in, leaves_for)
       || ', or is moving there, so rows would be missing: bring it back by `fencewatch tenant move`.'
  FROM fencewatch.tenant
 WHERE coalesce(lives_in, leaves_for) IS NOT NULL
UNION ALL
SELECT 'Erasures are under way (' || count(*) || '), and could not finish: wait for their end.'
  FROM fencewatch.erasure
 WHERE stage = 'running' OR stage = 'asked' AND NOT whole_tenant
HAVING count(*) > 0
UNION ALL
SELECT format('Rows in the archive have no value for the column %1$I, which needs one: ALTER TABLE fencewatch.work_item'
              ' ALTER %1$I SET DEFAULT …', attname)
  FROM pg_attribute
 WHERE attrelid = 'fencewatch.work_item'::regclass AND attname = ANY (fencewatch.own_columns())
   AND attnotnull AND NOT atthasdef AND attidentity = '' AND EXISTS (SELECT FROM fencewatch.archived_item)
"""

_HOLDS = """
SELECT t.label, h.tenant_digest, h.op_digest, count(*) OVER ()
  FROM fencewatch.legal_hold h
  LEFT JOIN fencewatch.tenant t USING (tenant_digest)
 WHERE h.lifted_at IS NULL
 ORDER BY h.hold_id
 LIMIT 10
"""

# Objects outside the schema fencewatch that depend on the view, or on a column that the undo drops.
_DEPENDENTS = """
SELECT DISTINCT CASE WHEN r.rulename = '_RETURN' THEN pg_describe_object('pg_class'::regclass, r.ev_class, 0)
                     ELSE pg_describe_object(d.classid, d.objid, d.objsubid) END,
       coalesce('the column ' || a.attname || ', which goes', 'the view public.work_item, which goes')
  FROM pg_depend d
  LEFT JOIN pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
                          AND a.attrelid = 'fencewatch.work_item'::regclass
  LEFT JOIN pg_rewrite r ON d.classid = 'pg_rewrite'::regclass AND r.oid = d.objid
  LEFT JOIN pg_policy p ON d.classid = 'pg_policy'::regclass AND p.oid = d.objid
  LEFT JOIN pg_trigger t ON d.classid = 'pg_trigger'::regclass AND t.oid = d.objid
  LEFT JOIN pg_class c ON c.oid = coalesce(r.ev_class, p.polrelid, t.tgrelid)
 WHERE d.deptype = 'n'
   AND (d.refclassid = 'pg_class'::regclass AND (d.refobjid = 'public.work_item'::regclass OR a.attname = ANY (%s))
        OR d.refclassid = 'pg_type'::regclass
           AND d.refobjid IN ('public.work_item'::regtype, 'public.work_item[]'::regtype))
   AND c.oid IS DISTINCT FROM 'public.work_item'::regclass
   AND coalesce(c.relnamespace::regnamespace::text, (pg_identify_object(d.classid, d.objid, 0)).schema)
       IS DISTINCT FROM 'fencewatch'
 ORDER BY 1
"""


def legal_holds(cursor: Any) -> list[str]:
    """Return a message that names the legal holds in force, if there are any. `setup --undo` checks this too."""
    if not (holds := cursor.execute(_HOLDS).fetchall()):
        return []
    total = holds[0][-1]
    names = [
        f"{show(item) if item else 'everything'} of {label or show(tenant, prefix='tn')}"
        for label, tenant, item, _ in holds
    ]
    more = f" and {total - len(names):,} more" if total > len(names) else ""
    return [
        (
            f"Legal holds are in force ({total:,}), on {', '.join(names)}{more}. Have them lifted on the dashboard's page"
            ' "What is kept". A lifted hold ends after three days, if the keeper runs. Then run this command again.'
        )
    ]


def dependents(cursor: Any, original: Original) -> list[str]:
    """Return a message for each user-made database object that needs a view or column that `adopt --undo` drops."""
    theirs = {column["name"] for column in original["columns"]}
    cursor.execute(_DEPENDENTS, [sorted(ours("column") - theirs)])
    return [
        f"The {what} needs {needed}: drop it, and create it again after the undo." for what, needed in cursor.fetchall()
    ]


def suspects(cursor: Any, *, since: datetime) -> str:
    """Return an indexable SQL condition that matches every row that could block `adopt --undo`, and few others."""
    cursor.execute(
        "SELECT ARRAY(SELECT name FROM fencewatch.job_type"
        "              WHERE foreign_claims AND name <> ALL (fencewatch.held_types()) AND fencewatch.is_foreign(name)"
        "              ORDER BY 1)::text, fencewatch.restored_timeline()"
    )
    open_types, restored, due = (Literal(value).as_string() for value in (*cursor.fetchone(), since.isoformat()))
    return (
        "state IN ('queued', 'claimed') AND (effect_fence IS NOT NULL OR stamping_fence = fence"
        f" OR pending_since IS NOT NULL OR enqueue_timeline < {restored}"
        f" OR start_when_approved IS NOT NULL OR available_at > {due}::timestamptz"
        f" OR job_type <> ALL ({open_types}::text[]))"
    )


def under_the_guard(cursor: Any, *, since: datetime) -> list[str]:
    """Return a message for each reason why a finished adoption cannot be undone now, such as a job type on hold.

    Most reasons are rows that must not be claimed, but that any worker could claim once Fencewatch's rules are gone.
    `since` may be any past time. It only narrows the search for rows that are not due yet.
    """
    cases = " ".join(f"WHEN {condition} THEN {number}" for number, (condition, _, _) in enumerate(_BLOCKING_ROWS))
    found = execute_script(
        cursor,
        "SELECT why, job_type, count(*), max(available_at) AT TIME ZONE 'UTC'"
        f"  FROM (SELECT CASE {cases} END AS why, job_type, available_at FROM fencewatch.work_item"
        f"         WHERE {suspects(cursor, since=since)} AND (attempts < max_attempts OR stamping_fence = fence)) w"
        " WHERE why IS NOT NULL GROUP BY 1, 2 ORDER BY 1, 2",
    ).fetchall()
    reasons = [
        f"Rows of {job_type} ({count:,}) {_BLOCKING_ROWS[why][1]}, and any worker could claim them after the undo:"
        f" {_BLOCKING_ROWS[why][2].format(due=due)}."
        for why, job_type, count, due in found
    ]
    return reasons + [reason for (reason,) in execute_script(cursor, _OTHERS)]
