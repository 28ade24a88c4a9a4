"""The periodic task that reruns readiness checks. It runs in workers, because they have the reconcilers' code."""

import logging

from fencewatch.workitems.conf import options
from fencewatch.workitems.db.guards import install
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.jobs.registration import job_type_table, registry

log = logging.getLogger(__name__)


def prove() -> None:
    """Rerun the readiness checks of each job type that is due: every five minutes, or at once on a user's request."""
    try:
        known = job_type_table.matching(registry.job_types(), using="worker")
        taken = fetch_all("SELECT fencewatch.take_checks(%s::text[])", [list(known)], using="worker")
        due = [known[name] for (name,) in taken]
        # During an upgrade, workers whose version differs from the database's leave the checks to the others.
        if not due or not install.is_current(using="worker"):
            return
        from fencewatch.workitems.features.readiness.checks import check  # loads the intake, which few processes need

        for name, results in check(due, stops=options.STOP_ON_FAILED_CHECK).items():
            for code, result in results.items():
                if result.passed is False:
                    log.warning("%s fails the check %s: %s", name, code, result.says)
    except Exception as error:
        log.error("the checks ended early", exc_info=error)
