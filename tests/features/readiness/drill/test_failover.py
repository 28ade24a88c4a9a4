"""A drill whose command promotes a real standby while a worker is in the middle of a claim."""

from pathlib import Path
from urllib.parse import urlsplit

import pytest

from tests.features.readiness.drill import provider
from tests.fixtures.cluster import ROLES, TEMPLATE, Database
from tests.fixtures.processes import StartProcess, wait_until
from tests.fixtures.standby import replicated

pytestmark = [pytest.mark.long, pytest.mark.programs]


def test_a_job_passes_although_the_database_fails_over(
    backup: Path, database: Database, start_process: StartProcess, tmp_path: Path
) -> None:
    now = tmp_path / "now"
    with replicated(backup) as pair, provider.running() as bank:
        pair.replicate_synchronously()
        servers = ",".join(f"127.0.0.1:{server.port}" for server in (pair.primary, pair.standby))

        def address(variable: str) -> str:
            signed_in = urlsplit(database.url(variable)).netloc.rpartition("@")[0]
            return f"postgresql://{signed_in}@{servers}/{TEMPLATE}?target_session_attrs=read-write"

        process, log = start_process(
            *("-m", "fencewatch", "drill", "drill.pay", "--place", "tests", "--yes", "--failover", f"touch {now}"),
            **{variable: address(variable) for variable in ROLES},
            FENCEWATCH_JOB_MODULES="tests.features.readiness.drill.jobs",
            PROVIDER_URL=bank.url,
        )
        wait_until(lambda: now.exists() or process.poll() is not None, what="a worker is in the middle of a claim")
        assert now.exists(), log.read_text()
        pair.kill_primary()
        pair.promote()
        pair.superuser.execute("ALTER SYSTEM RESET synchronous_standby_names")
        pair.superuser.execute("SELECT pg_reload_conf()")
        wait_until(lambda: process.poll() is not None, what="the drill ended")
        said = log.read_text()
        assert (process.wait(), said.count("\npassed ")) == (0, 6), said
