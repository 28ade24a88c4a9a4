"""The project's web server and one `fencewatch worker` are a whole installation, and a light one."""

import re
from collections import Counter
from datetime import UTC
from pathlib import Path

import pytest

from fencewatch.workitems.features.audit.signing_keys import make_key, write_key
from fencewatch.workitems.features.project.environment_lines import variables_of
from tests.factories.notice_receivers import webhook
from tests.fixtures.host import Host

pytestmark = pytest.mark.programs

JOB = """
@job(harmless=True, owner="billing")
def greet(work):
    record("greeted")
"""
WITHOUT = """
import sys
sys.modules.update({{name: None for name in [*sys.modules, *{0}] if name.partition(".")[0] in {0}}})
"""
NO_EXTRA = ("cryptography", "boto3", "botocore", "apprise", "kombu", "celery", "redis", "structlog")
SESSIONS = "SELECT count(*) FROM pg_stat_activity WHERE datname = 'shop' AND usename <> 'postgres'"
UNSEALED = "SELECT 1 FROM fencewatch.audit_unsealed"
POLLS = 20  # of the leader election, one a second


@pytest.fixture
def shop(host: Host) -> Host:
    host.write_jobs(JOB)
    return host


def private_file(folder: Path, name: str, text: str) -> str:
    (folder / name).write_text(text)
    (folder / name).chmod(0o600)
    return str(folder / name)


def test_an_idle_worker_seals_the_log_with_variables_only_and_stays_light(shop: Host) -> None:
    shop.append("shop/settings.py", WITHOUT.format(NO_EXTRA))
    shop.environment |= variables_of((shop.folder / "fencewatch.env").read_text())
    for file in shop.folder.glob("fencewatch.*"):
        file.unlink()
    shop.sql("ALTER DATABASE shop SET log_statement = 'all'; ALTER ROLE postgres SET log_statement = 'none'")
    assert shop.sql(UNSEALED)
    shop.start_worker(FENCEWATCH_SEAL_EVERY_SECONDS="5")
    shop.wait(lambda: not shop.sql(UNSEALED), "the log is sealed")
    has_run = "SELECT 1 FROM fencewatch.task_run WHERE task IN ('prove', 'count') AND running_since IS NULL"
    shop.wait(lambda: len(shop.sql(has_run)) == 2 and shop.sql(SESSIONS)[0][0] <= 6, "the first rounds have ended")
    (log,) = shop.server.folder.glob("*log")
    start, sessions = log.stat().st_size, []

    def statements() -> Counter[str]:
        sessions.append(shop.sql(SESSIONS)[0][0])
        logged = re.findall(r"LOG:  (?:statement|execute [^:]*): \s*(.{0,50})", log.read_bytes()[start:].decode())
        return Counter("poll" if "take_turn" in text else text for text in logged)

    shop.wait(lambda: statements()["poll"] >= POLLS, "the leader has polled")

    counted = statements()
    assert counted.total() <= 3 * counted["poll"], counted
    assert max(sessions) <= 6
    assert "ERROR" not in shop.log
    assert not list(shop.folder.glob("fencewatch.*"))
    assert "WRONG" not in shop.fencewatch("doctor")


@pytest.mark.long
def test_a_task_whose_package_is_missing_is_named_by_the_worker_and_the_doctor(shop: Host, tmp_path: Path) -> None:
    write_key(tmp_path / "key", make_key("test"))
    shop.environment |= {
        "FENCEWATCH_AUDIT_PUBLISH": "s3://seals/shop",
        "FENCEWATCH_AUDIT_KEY_FILE": str(tmp_path / "key"),
        "FENCEWATCH_NOTICES": private_file(tmp_path, "notices.toml", ""),
        "FENCEWATCH_MESSAGES": private_file(tmp_path, "queues.toml", '[outcomes]\nurl = "amqp://mq/"\nqueue = "out"'),
    }
    shop.append("shop/settings.py", WITHOUT.format(NO_EXTRA))
    doctor = WITHOUT.format(NO_EXTRA) + "from fencewatch.workitems.management.command_line import main; main()"

    shop.start_worker()

    said = shop.run("-c", doctor, "doctor", status=1)
    for task, package in (("publish", "boto3"), ("notify", "apprise"), ("relay", "kombu")):
        assert re.search(f"WARNING this worker does not run the task {task}, .* {package} is missing", shop.log)
        assert re.search(f"WRONG .* the task {task} cannot run here.* {package} is missing", said)
    shop.sql("INSERT INTO fencewatch.task_run (task, every_seconds) VALUES ('notify', 60)")  # as a keeper does
    assert "the task notify" not in shop.run("-c", doctor, "doctor", status=1)


def test_a_worker_publishes_and_notifies_in_a_project_without_time_zones(shop: Host, tmp_path: Path) -> None:
    write_key(tmp_path / "key", make_key("test"))
    (published := tmp_path / "published").mkdir()
    shop.append("shop/settings.py", "USE_TZ = False" + WITHOUT.format(("boto3", "botocore", "kombu", "celery")))
    shop.write_jobs("@job(owner='billing')\ndef pay(work):\n    raise InDoubt('timeout')")
    with webhook() as receiver:
        channel = f'[[channel]]\nname = "oncall"\nurls = ["{receiver.url}"]\nstates = ["unknown"]'
        shop.start_worker(
            FENCEWATCH_AUDIT_PUBLISH=str(published),
            FENCEWATCH_AUDIT_KEY_FILE=str(tmp_path / "key"),
            FENCEWATCH_NOTICES=private_file(tmp_path, "notices.toml", channel),
            FENCEWATCH_URL="http://127.0.0.1:8000/ops",
            **{f"FENCEWATCH_{task}_EVERY_SECONDS": "1" for task in ("SEAL", "PUBLISH", "NOTIFY")},
        )
        shop.as_view("pay.enqueue(key='1')")
        shop.wait(lambda: any(published.rglob("*.note")), "a seal is published")
        shop.sql("SELECT fencewatch.enter('test', 'applied')")  # the next publication compares the first with the log
        shop.wait(
            lambda: len(list(published.rglob("*.note"))) > 1 or "not published" in shop.log, "another is published"
        )
        shop.wait(lambda: receiver.texts or "ended early" in shop.log, "a notification arrives")
    assert "http://127.0.0.1:8000/ops/" in str(receiver.texts)
    assert len(list(published.rglob("*.note"))) > 1, shop.log
    ((sealed_at,),) = shop.sql("SELECT sealed_at FROM fencewatch.audit_seal WHERE seal_id = 1")
    assert sealed_at.astimezone(UTC).isoformat(timespec="microseconds") in min(published.rglob("*.note")).read_text()
