"""Checks that a job type's reconciler finds effects that did happen. A reconciler with a wrong URL would find none.

Only Fencewatch's built-in reconcilers are run on real items, since they just send a GET. A custom reconciler is not
run on them, because it may cancel the operation before looking it up.
"""

from collections.abc import Iterator
from datetime import timedelta

from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.features.readiness.result import Result, holds, unclear
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.providers.api_lookup import LookUp
from fencewatch.workitems.jobs.registration.api_checks import NOT_KNOWN_TO_WORK
from fencewatch.workitems.jobs.stores import payload_store
from fencewatch.workitems.jobs.targets.idempotent_api import look_up_by_key
from fencewatch.workitems.jobs.work import PayloadRefused, Work
from fencewatch.workitems.states import State, Verdict

FOUND_IN_DRILL = "The look-up found the operation."
_WEEK = timedelta(days=7)
_FIX_PATH = "Check the path in look_up=, and the credentials."
_BY_REFERENCE = "It cannot show that a call never arrived."
# The same selection as in fencewatch.known_effects.
_EFFECTS = """
SELECT tenant_id, operation_id, payload_ref, payload_hash, idempotency_key::text
  FROM fencewatch.work_item
 WHERE state = 'succeeded' AND job_type = %s
   AND updated_at > (SELECT clock_timestamp() - make_interval(secs => %s))
   AND effect_fence IS NOT NULL AND effect_system = %s
 ORDER BY updated_at DESC
 LIMIT 3
"""


def finds_effects(probe: Work) -> Result | None:
    """Check that a job type's reconciler finds the effects of its newest succeeded items.

    `probe` is a dummy `Work` of that job type. Return None if its reconciler cannot be checked this way. Exceptions
    from the lookup propagate.
    """
    reconcile = probe.job.reconcile
    if isinstance(reconcile, LookUp):
        return _by_key(reconcile, probe) if reconcile.is_by_key else _by_reference(reconcile, probe)
    is_ours = getattr(reconcile, "__code__", None) in look_up_by_key.__code__.co_consts
    return _of_long_form(probe.job, probe) if is_ours else None


def _by_key(look_up: LookUp, probe: Work) -> Result:
    works = look_up.works(probe)
    if works:
        return holds("The look-up finds a recent effect by its key, and none for an operation that never was.")
    so = "So its 404 does not count as “did not happen”."
    if works is False:
        return unclear(f"{NOT_KNOWN_TO_WORK}: it finds none of the newest effects. {so} {_FIX_PATH}")
    if _has_found_in_drill(probe):  # otherwise no job type could be a go before its first production run
        return holds("The look-up has found an effect in a drill. Its 404 counts as soon as it finds one here.")
    return unclear(
        f"{NOT_KNOWN_TO_WORK}: no item has succeeded within a week, and no drill has shown it. {so} Drill the job, or"
        " let one item succeed."
    )


def _has_found_in_drill(probe: Work) -> bool:
    query = "SELECT says FROM fencewatch.drill_results(%s) WHERE passed"
    return any(says.endswith(FOUND_IN_DRILL) for (says,) in fetch_all(query, [probe.job.name], using=probe.using))


def _by_reference(look_up: LookUp, probe: Work) -> Result:
    """Check a lookup that uses the provider's own id. The result is inconclusive if it finds no recent effect.

    The check passes if there is no effect to test with, because such a lookup never treats a 404 as `did_not_happen`.
    """
    was_asked = False
    for work in _effects(probe, within=_WEEK):
        try:
            if not (work.references if isinstance(look_up.path, str) else look_up.path(work)):
                continue
        except PayloadRefused:  # retention or an erasure has removed it
            continue
        was_asked = True
        if look_up(work).verdict != Verdict.CANNOT_TELL or not work.call.found_nothing:
            return holds(f"The look-up finds a recent effect. {_BY_REFERENCE}")
    if was_asked:
        return unclear(
            f"{NOT_KNOWN_TO_WORK}: it finds none of the newest effects. So it cannot end a pending or unknown item."
            f" {_FIX_PATH}"
        )
    return holds(f"The look-up does not ask by the key alone, and has no recent effect to ask about. {_BY_REFERENCE}")


def _of_long_form(job: JobType, probe: Work) -> Result | None:
    assert job.reconcile is not None
    verdicts = set()
    for work in _effects(probe, within=min(job.key.window, _WEEK) if job.key else _WEEK):
        try:
            verdicts.add(job.reconcile(work).verdict)
        except PayloadRefused:
            continue
        if Verdict.HAPPENED in verdicts:
            return holds("The reconciler finds a recent effect, and none for an operation that never was.")
    if Verdict.DID_NOT_HAPPEN not in verdicts:
        return None
    return unclear(
        f"{NOT_KNOWN_TO_WORK}: it says “did not happen” about the newest effects, and workers believe that. Check"
        " the url of look_up_by_key."
    )


def _effects(probe: Work, *, within: timedelta) -> Iterator[Work]:
    """Yield a `Work` for up to three newly succeeded items of `probe`'s job type. Writes through them are ignored."""
    job, using = probe.job, probe.using
    rows = fetch_all(_EFFECTS, [job.name, within.total_seconds(), job.row["system"]], using=using)
    for tenant_id, operation_id, payload_ref, payload_hash, key in rows:
        claim = probe.claim._replace(
            tenant_id=tenant_id,
            operation_id=operation_id,
            payload_ref=payload_ref,
            payload_hash=bytes(payload_hash),
            payload=None,
            idempotency_key=key,
        )
        yield Work(claim, job, store=payload_store(using), using=using, send=lambda _: State.CLAIMED)
