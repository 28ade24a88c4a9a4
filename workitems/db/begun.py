"""The condition under which an item "may have acted", as SQL over a row `i` of the work table or the archive.

Pages and lists embed the text, so that PostgreSQL plans it with their queries. The rule for two-person approval calls
the SQL function that is made from the same text.
"""

# A failover may have lost a claim: the timeline has changed since the enqueue, and two users have not confirmed that it
# was lossless. Types A and E are exempt; a type A effect is lost together with its claim.
FAILED_OVER = (
    "((i.fence > 0 AND (i.fence >> 32) - i.timeline_shift <> i.enqueue_timeline"
    " AND NOT fencewatch.nothing_lost(i.enqueue_timeline, (i.fence >> 32) - i.timeline_shift)"
    " OR i.state IN ('queued', 'claimed')"
    " AND i.enqueue_timeline <> ALL ((SELECT fencewatch.safe_timelines())::bigint[]))"
    " AND (SELECT j.target FROM fencewatch.job_type j WHERE j.name = i.job_type) IN ('A', 'E') IS NOT TRUE)"
)
# A type D item counts as begun once its handler starts, since nobody can tell later whether it acted.
STARTED = (
    "(i.state = 'claimed' AND NOT i.waiting_in_worker"
    " AND (SELECT j.target FROM fencewatch.job_type j WHERE j.name = i.job_type) IS NOT DISTINCT FROM 'D')"
)
BEGUN = f"(i.effect_fence IS NOT NULL OR i.foreign_claimed OR {STARTED} OR {FAILED_OVER})"


def begun_function() -> str:
    """Return the definition of the SQL function fencewatch.is_begun, which evaluates BEGUN for one item."""
    return (
        "CREATE OR REPLACE FUNCTION fencewatch.is_begun(i fencewatch.work_item) RETURNS boolean\n"
        f"LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$ SELECT {BEGUN} $$;"
    )
