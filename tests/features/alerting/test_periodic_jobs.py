"""A periodic job that cannot be enqueued for lack of `cron_tenants` is a health problem."""

from typing import Any

from fencewatch.workitems.features.alerting.metrics.exposition import exposition
from fencewatch.workitems.features.alerting.notifications.health import problems_to_notify
from fencewatch.workitems.features.readiness.doctor.workers import workers
from tests.factories.people import add_person, signed_in
from tests.factories.periodic import NAME, deploy, tick

TITLE = f"The periodic job {NAME} is not enqueued"


def test_it_is_reported_everywhere_until_the_job_names_its_tenants(tenants: tuple[str, str], superuser: Any) -> None:
    client = signed_in(add_person("ada", tenants[0]))

    def reports() -> list[bool]:
        return [
            TITLE in client.get("/").content.decode(),
            [problem.title for problem in problems_to_notify((), using="keeper")] == [TITLE],
            any(TITLE in str(finding) and "WRONG" in str(finding) for finding in workers()),
            f'fencewatch_job_trouble{{job_type="{NAME}",kind="tenant_needed"}} 1' in exposition(),
        ]

    tick(deploy())
    assert reports() == [True] * 4
    tick(deploy(cron_tenants="all"))
    assert reports() == [False] * 4
