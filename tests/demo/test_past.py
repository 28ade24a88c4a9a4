"""The demo's generated history."""

import datetime
import threading
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from fencewatch.demo import incident, past
from fencewatch.demo.company import RELEASE, TENANTS
from fencewatch.demo.effects import Record, Tally
from fencewatch.demo.world.payments import make_server
from fencewatch.workitems.db.tenancy import add_membership, add_tenant
from fencewatch.workitems.queries.common.reading import database_clock
from fencewatch.workitems.queries.overview.rates import rates
from fencewatch.workitems.queries.trends.trends import DAY, HOUR, PERIODS, trends
from tests.factories.items import add_job_type
from tests.factories.readers import EVERYBODY, reading_as


@pytest.fixture
def payments(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Record]:
    with make_server(0, tmp_path / "payments.jsonl") as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        monkeypatch.setenv("FENCEWATCH_DEMO_PAYMENTS_URL", f"http://127.0.0.1:{server.server_address[1]}")
        yield Record(path=tmp_path / "payments.jsonl")
        server.shutdown()


def test_takeovers_rise_with_a_release_and_their_items_exist(superuser: Any, payments: Record) -> None:
    for tenant in TENANTS:
        add_tenant(tenant_id=tenant.tenant_id, label=tenant.label)
    add_membership(user_id=EVERYBODY, tenant_id=None, role="auditor")
    add_job_type(incident.JOB_TYPE)
    past.generate(superuser)
    past.generate(superuser)  # a restart adds nothing

    (at,) = superuser.execute("SELECT up_to FROM rolled_up").fetchone()
    with reading_as(EVERYBODY) as person:
        assert database_clock() >= at
        found = {period: trends(person.scope, period, at=at) for period in PERIODS.values()}
        on_overview = rates(person.scope, at=at - datetime.timedelta(seconds=1))
    last_hour = found[HOUR].totals.values()
    assert on_overview.takeovers.whole == sum(minute.claims for minute in last_hour) > 0
    assert on_overview.quarantines.whole == sum(minute.results for minute in last_hour) > 0
    assert not any(minute.takeovers or minute.quarantines for minute in last_hour), "no list would have their items"
    for one in found.values():
        assert all(point.value for point in one.series("throughput"))
        assert ["generated" in note for note in one.notes] == [True]
    hold, release, rollback = found[DAY].markers
    assert (hold.job_type, release.release, rollback.label) == (
        past.HELD,
        past.FAULTY_RELEASE,
        f"Rollback to {RELEASE}",
    )
    hour = release.at.replace(minute=0)
    highest = sorted(found[DAY].series("takeover_rate"), key=lambda point: point.value or 0)[-3:]
    assert {point.since.replace(minute=0) for point in highest} == {hour}

    claims = superuser.execute(
        "SELECT e.worker, w.state FROM work_event e JOIN work_item w USING (item_id) WHERE e.verb = 'claim'"
        " AND e.at >= %s AND w.updated_at < %s AND w.idempotency_key IS NOT NULL",
        [release.at, hour + datetime.timedelta(hours=1)],
    ).fetchall()
    states = Counter(state for _, state in claims)
    assert len(claims) == incident.ITEMS
    assert Counter(worker for worker, _ in claims)[incident.SLOW_WORKER] > 0.8 * incident.ITEMS
    assert 5 < states["unknown"] < 20
    paid = payments.tally()
    assert paid == Tally(effects=paid.identities, identities=paid.identities)
    assert states["succeeded"] < paid.effects < incident.ITEMS
    assert superuser.execute("SELECT count(*) FROM work_item w, job_type t, next_ask(w, t)").fetchone() == (0,)


@pytest.mark.parametrize("hour", range(24))
@pytest.mark.parametrize("day", [datetime.date(2026, 3, 3), datetime.date(2026, 3, 8)], ids=["weekday", "weekend"])
def test_the_incident_lifts_the_takeover_rate_above_five_percent_whenever_the_demo_starts(day, hour):
    now = datetime.datetime.combine(day, datetime.time(hour, 20), datetime.UTC)
    claims, takeovers = Counter(), Counter()
    for minutes, start, tenant_id, _, totals in past.Past(now).figures():
        if minutes == DAY.minutes:
            for whose in ("all", "first two") if tenant_id != TENANTS[2].tenant_id else ("all",):
                claims[whose, start] += totals.claims
                takeovers[whose, start] += totals.takeovers

    high = {(whose, start.hour) for (whose, start), count in claims.items() if takeovers[whose, start] > 0.05 * count}
    assert high == {(whose, (hour - past.HOURS_AGO) % 24) for whose in ("all", "first two")}
