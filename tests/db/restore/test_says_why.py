"""Pages, `doctor`, `/health/` and the metrics say that a database is suspended, and why."""

from pathlib import Path
from typing import Any

import pytest
from django.test import Client, override_settings

from fencewatch.dashboard.pages.status import metrics
from fencewatch.workitems.db.restore import marks
from fencewatch.workitems.db.restore.status import explain
from fencewatch.workitems.features.alerting.metrics.exposition import METRICS, exposition
from fencewatch.workitems.features.readiness.doctor import restores
from fencewatch.workitems.features.readiness.doctor.installation import run_checks
from tests.factories.actions import reconcile_with
from tests.factories.items import add_job_type, claim_one, enqueue, parked
from tests.factories.page_forms import text
from tests.factories.people import add_person, digest_of, signed_in
from tests.factories.restores import restore, suspend
from tests.factories.worker_reports import report, wait_minutes
from tests.fixtures.backups import site

TITLE = "The database is suspended"
POLL = {"HX-Request": "true"}


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Client:
    return signed_in(add_person("ada", None))


def wrong() -> dict[str, str]:
    return {about: f"{one.says} {one.run}" for about, one in run_checks() if one.mark == "WRONG"}


def test_every_page_has_the_banner_and_an_item_offers_no_action(ada: Client, tenants: Any, superuser: Any) -> None:
    parked(tenants[0])
    item = f"/work/{digest_of(tenants[0])}/"
    pages = ("/", "/work/", item, "/inbox/", "/requests/", "/batches/", "/job-types/", "/workers/")
    assert not any(TITLE in ada.get(address).text for address in pages)
    suspend(superuser, because="went_back")
    for address in (*pages, "/runbooks/", f"/work/{'0' * 64}/"):
        page = ada.get(address)
        assert (address, text(page).count(TITLE)) == (address, 1)
        assert "/runbooks/database-restored/" in page.text
    assert "No item can be changed while the database is suspended" in text(ada.get(item))
    assert f"{item}reconcile/" not in ada.get(item).text
    for address in ("/", item):
        assert not any(
            words in ada.get(address).text for words in ("Reconcile and run again", "Fencewatch asks the system")
        )


def test_an_open_page_gets_the_banner_and_loses_it(ada: Client, superuser: Any) -> None:
    def poll(after: Any) -> Any:
        return ada.get("/work/", headers=POLL | {"If-None-Match": after["ETag"]})

    first = ada.get("/work/")
    assert 'id="suspended"' in first.text
    suspend(superuser)
    second = poll(first)
    assert TITLE in second.text
    assert 'id="suspended" class="problems" hx-swap-oob' in second.text
    restore()
    assert '<div id="suspended" hx-swap-oob="outerMorph" hidden>' in poll(second).text


def test_the_overview_is_not_all_clear_and_names_no_other_trouble(ada: Client, tenants: Any, superuser: Any) -> None:
    vic = signed_in(add_person("vic", tenants[1], role="viewer"))
    report()
    assert all("All clear" in client.get("/").text for client in (ada, vic))
    suspend(superuser)
    assert not any("All clear" in client.get("/").text for client in (ada, vic))
    superuser.execute("DELETE FROM worker_presence")
    add_job_type()
    enqueue(tenants[0])
    wait_minutes(superuser, 6)
    assert "What is wrong" not in ada.get("/").text


def test_pages_show_the_commands_of_the_next_step_as_code(ada: Client, superuser: Any) -> None:
    report()
    suspend(superuser)
    suspended = ada.get("/")
    assert "<code>fencewatch restored</code>" in suspended.text
    restore()
    resending = ada.get("/")
    assert "<code>fencewatch restored --end-resend</code>" in resending.text
    assert "`" not in text(suspended) + text(resending)


def test_the_overview_shows_the_resend_period_while_it_lasts(ada: Client, superuser: Any) -> None:
    report()
    suspend(superuser)
    restore()
    shown = text(ada.get("/"))
    assert "After a restore, new operations are in doubt since" in shown
    assert "All clear" not in shown
    assert (ada.get("/health/").status_code, "restore" in wrong()) == (200, False)
    superuser.execute("UPDATE epoch SET resend_until = started_at WHERE resend_until IS NOT NULL")
    shown = text(ada.get("/"))
    assert ("in doubt" in shown, "All clear" in shown) == (False, True)


@pytest.mark.parametrize("because", ["went_back", "published_seal", "by_hand"])
def test_health_doctor_and_metrics_give_the_reason_and_no_other(because: str, ada: Client, superuser: Any) -> None:
    assert f'fencewatch_suspended{{why="{because}"}} 0.0' in exposition()
    suspend(superuser, because=because)
    health = Client().get("/health/")
    assert (health.status_code, health.text) == (503, f"{TITLE}. {explain(because)}\n")
    assert [client.get(address).status_code for client, address in ((Client(), "/alive/"), (ada, "/"))] == [200, 200]
    assert list(wrong()) == ["restore"]
    assert explain(because) in wrong()["restore"]
    raised = [line for line in exposition().splitlines() if line.endswith(" 1.0") and "build_info" not in line]
    assert raised == ['fencewatch_trouble{kind="suspended"} 1.0', f'fencewatch_suspended{{why="{because}"}} 1.0']


def test_the_metric_and_the_runbook_know_each_reason(ada: Client) -> None:
    (metric,) = (one for one in METRICS if one.name == "suspended")
    runbook = ada.get("/runbooks/database-restored/").text
    assert len({explain(because) for because in metric.values}) == 6
    assert all(because in runbook for because in metric.values)


def test_the_doctor_warns_if_no_file_of_marks_is_kept_and_creates_none(
    ada: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def said(file: Path | str) -> list[str]:
        monkeypatch.setenv("FENCEWATCH_MARK_FILE", str(file))
        return [f"{one.mark} {one.says.partition('. ')[0]}" for one in restores.restore()]

    assert (said(tmp_path / "marks"), list(tmp_path.iterdir())) == ([], [])
    assert said(tmp_path / "gone/marks") == [f"note {tmp_path}/gone/marks cannot be created"]
    assert said(tmp_path) == [f"note {tmp_path} cannot be written: Is a directory"]
    assert said("none")[0].startswith("note FENCEWATCH_MARK_FILE names no file")


@pytest.mark.long
@pytest.mark.programs
@pytest.mark.parametrize("asked", ["/", "/health/", "/metrics"])
def test_a_started_base_backup_is_noticed_although_no_worker_and_no_keeper_runs(
    asked: str, backup: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FENCEWATCH_MARK_FILE", str(tmp_path / "fencewatch.mark"))
    monkeypatch.setattr(metrics, "kept", metrics._Cache())
    with site(backup) as at, override_settings(METRICS_TOKEN="secret"):
        client = signed_in(add_person("ada", None))
        add_job_type()
        enqueue("tenant-north")
        start_backup = at.base_backup()
        claim_one()
        assert TITLE not in client.get("/").text
        start_backup()
        marks.forget()
        assert explain("went_back") in wrong()["restore"]
        assert at.superuser.execute("SELECT suspension()").fetchone() == (None,)  # the doctor changes nothing
        answer = client.get(asked, headers={"Authorization": "Bearer secret"}).text
        assert "went back in time" in answer or 'fencewatch_suspended{why="went_back"} 1.0' in answer


@pytest.mark.parametrize(("kind", "counts"), [("lossy", False), ("proved", True)])
def test_an_answer_from_the_backup_is_not_shown_as_valid(kind: Any, counts: bool, ada: Client, tenants: Any) -> None:
    """The item may have run again in the lost time."""
    reconcile_with(add_person("ben", None), parked(tenants[0]), "did_not_happen")
    item = f"/work/{digest_of(tenants[0])}/"
    assert "is valid until" in text(ada.get(item))
    restore(kind=kind)
    shown = text(ada.get(item))
    assert ("is valid until" in shown, "No longer valid" in shown) == (counts, not counts)
