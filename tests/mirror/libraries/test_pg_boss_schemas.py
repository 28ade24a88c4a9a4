"""Each schema of pg-boss that the profile knows, with the workers of its own release.

The contract runs whole on three releases. Here, one test for each schema runs its main cells.
"""

import pytest

from fencewatch.workitems.mirror.profiles.profile_file import read_profile
from tests.mirror.libraries import test_contract as contract
from tests.mirror.libraries.incident import Incident
from tests.mirror.libraries.on_call import OnCall
from tests.mirror.libraries.pg_boss import PgBoss
from tests.mirror.starting import grant_as_printed, start

RELEASES = {
    21: "10.0.5",
    22: "10.1.0",
    23: "10.1.4",
    24: "10",
    25: "11.0.8",
    26: "11",
    27: "12.9.0",
    29: "12.11.2",
    30: "12.18.3",
    31: "12.20.0",
    32: "12.21.1",
    33: "12.22.0",
    34: "12.23.1",
    35: "12.24.0",
    36: "12.25.1",
    37: "12.27.0",
    38: "12.28.1",
    39: "12.29.0",
    40: "12.30.0",
    41: "12.32.0",
    42: "12.34.0",
    43: "12.35.0",
    46: "12.38.2",
    48: "12.40.0",
    49: "12.43.0",
    50: "12",
}
# The releases of these are not locked. The next release installs its schema and rolls it back, and the one before works.
BETWEEN = (28, 44, 45, 47)
FIRST_WITH_LINKS = 34


def test_the_profile_knows_exactly_the_schemas_that_are_tested(team) -> None:
    known = read_profile("pg-boss")[0].library.known
    statement = f"SELECT n FROM generate_series(1, 200) n WHERE (WITH version AS (SELECT n AS version) SELECT {known})"
    assert [number for (number,) in team.run(statement)] == sorted([*RELEASES, *BETWEEN])


def install_by_rollback(schema: int, team, folder) -> None:
    later = min(one for one in RELEASES if one > schema)
    with PgBoss.installed(team, folder, RELEASES[later]) as queue:
        plans = [queue.call("getRollbackPlans", queue.schema, number) for number in range(later, schema, -1)]
        for name in ("pay-or-letter", "pay-once", "pay", "letters"):
            queue.call("deleteQueue", name)
    for plan in plans:
        team.run(plan)


@pytest.mark.long
@pytest.mark.programs
@pytest.mark.usefixtures("source_at")
@pytest.mark.parametrize("schema", sorted([*RELEASES, *BETWEEN]))
def test_a_known_schema_passes_the_contracts_main_cells(schema: int, team, tmp_path, attach) -> None:
    if schema in BETWEEN:
        install_by_rollback(schema, team, tmp_path)
    with PgBoss.installed(team, tmp_path, RELEASES[max(one for one in RELEASES if one <= schema)]) as queue:
        assert team.run("SELECT version FROM version").fetchall() == [(schema,)]
        grant_as_printed(team, queue.schema)
        assert start(team).table.profile.source == queue.name
        given_up = queue.give_up()
        cells = (
            contract.test_a_job_that_happened_succeeds_without_another_run,
            contract.test_a_job_that_did_not_happen_runs_once_more,
            contract.test_a_cancelled_job_never_runs,
        )
        incident = Incident(queue, tests=len(cells))
        attached = attach(profile=f'{queue.profile}read.invalid_payload = "{queue.invalid_payload}"', may_update=False)
        attached.declare('[job_types.pay]\nsettle_time = "30m"')
        assert [queue.row(attached, job).outcome_code for job in given_up] == ["job_expired", "job_expired"]

        contract.test_a_frozen_workers_late_write_is_rejected_as_declared_or_else_raises_an_alarm(
            incident, queue, lambda: attached
        )
        for cell in cells:
            on_call = OnCall(attached, incident.jobs(), version=queue.version_of, in_batches=False)
            assert contract.changed(on_call) == {}
            cell(*((incident, queue, on_call) if cell is cells[0] else (incident, on_call)))

        job = incident.dead_job(to="pay-or-letter")
        ((copy,),) = team.run("SELECT id::text FROM job WHERE name = 'letters'")
        on_call = OnCall(attached, {"job": job}, version=queue.version_of, in_batches=False)
        assert (on_call.states(), queue.row(attached, copy).outcome_code) == ({"job": "unknown"}, "dead_letter")
        attached.let_settle()
        attached.deny(job)
        has_links = schema >= FIRST_WITH_LINKS
        assert (bool(on_call.do("redrive")), queue.of(copy, "true") is None) == (has_links, has_links)
