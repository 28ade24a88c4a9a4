"""Does steps with the job `pay_back`, under an earlier release or today's code. The arguments name them."""

import sys

import django

django.setup()

from readme_jobs import pay_back  # type: ignore[import-not-found]  # noqa: E402

from fencewatch.workitems.jobs import reconciler, registry  # noqa: E402
from fencewatch.workitems.jobs.worker import rescue, run_one  # noqa: E402

for step in sys.argv[1:]:
    if step == "work":
        while run_one(pay_back.definition):
            pass
    elif step == "take over":
        rescue([pay_back.definition])
    elif step == "reconcile":
        reconciler.reconcile_waiting(registry.job_types(), seconds=60)
    else:
        pay_back.enqueue(key=step, tenant="tenant-north", invoice_id=7, amount="1.00")
