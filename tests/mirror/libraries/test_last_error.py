"""The examples of `invalid_payload` for the libraries that keep only a job's last error."""

import pytest

from tests.mirror.libraries.bank import FAILS, IS_INVALID
from tests.mirror.libraries.graphile_worker import GraphileWorker
from tests.mirror.libraries.pg_boss import PgBoss
from tests.mirror.starting import grant_as_printed

pytestmark = [pytest.mark.programs, pytest.mark.usefixtures("source_at")]


@pytest.mark.parametrize(
    ("library", "one_retry", "ran_once"),
    [
        (PgBoss, {"retryLimit": 1}, "retry_count = 0 AND "),
        (
            GraphileWorker,
            {"maxAttempts": 11},
            "attempts = 1 AND ",
        ),  # its adapter starts a job with retries at the tenth
    ],
    ids=["pg-boss", "graphile-worker"],
)
def test_a_retried_job_is_quarantined_only_without_the_examples_test_of_attempts(
    team, tmp_path, attach, library, one_retry: dict[str, int], ran_once: str
) -> None:
    with library.installed(team, tmp_path) as queue:
        grant_as_printed(team, queue.schema)
        retried = queue.enqueue(FAILS | {"later_runs": "is invalid"}, retries=True, **one_retry)
        queue.work_off(retried, invalid := queue.enqueue(IS_INVALID))
        queue.let_pass("1 day")
        queue.work_off(retried)
        profile = f'{queue.profile}read.invalid_payload = "{queue.invalid_payload}"'
        attached = attach(profile=profile)
        assert attached.items() == {retried: "unknown", invalid: "quarantined"}
        attached.map(profile=profile.replace(ran_once, ""))
        attached.scan()
        assert attached.items() == {retried: "quarantined", invalid: "quarantined"}
