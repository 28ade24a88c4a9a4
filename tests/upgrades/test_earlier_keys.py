"""The job of format 2's README keeps its keys, and earlier releases do no harm to items that they cannot understand."""

import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from django.conf import settings
from django.core.management import call_command

from fencewatch.workitems.db.tenancy import add_tenant, install_context_key
from fencewatch.workitems.identifiers import identity_key
from tests.factories.actions import act, seen
from tests.factories.items import let_leases_run_out, row
from tests.factories.jobs import make_due
from tests.factories.payment_provider import Provider, act_and_hang_up, answer, reply
from tests.factories.people import add_person
from tests.fixtures.cluster import TENANTS, Database
from tests.upgrades.hosts import Hosts
from tests.upgrades.releases import FORMATS, SCHEMAS, code_of

pytestmark = [pytest.mark.long, pytest.mark.programs]
NORTH = next(iter(TENANTS))
NAME = "readme_jobs.pay_back"
AWAY = answer(503)


@dataclass(frozen=True)
class Shop:
    hosts: Hosts
    bank: Provider

    def write_job(self, *changes: tuple[str, str]) -> None:
        """The Api and its job as the README has them, with the address of our provider."""
        (code,) = re.findall(r"# billing/jobs.py\n(.*?)```", (code_of(FORMATS[2]) / "README.md").read_text(), re.DOTALL)
        for text, other in (("from billing.models import Invoice", ""), ("https://payments.example", self.bank.url)):
            code = code.replace(text, other)
        for text, other in changes:
            assert text in code
            code = code.replace(text, other)
        (self.hosts.folder / "readme_jobs.py").write_text(code)

    def declare(self, look_up: str | None) -> None:
        """Give the Api this look-up, and say that the provider drops repeats."""
        self.write_job(
            ('"/refunds/by-key/{key}"', f"{look_up!r}, remembers_keys=timedelta(hours=1)"),
            ("from fencewatch import", "from datetime import timedelta\nfrom fencewatch import"),
        )

    def run(self, release: str, *command: str) -> None:
        started = self.hosts.start(release, *command, FENCEWATCH_JOB_MODULES="readme_jobs")
        assert started.wait(300) == 0, self.hosts.log(release)

    def do(self, release: str, *steps: str) -> None:
        self.run(release, "release_steps", *steps)

    def item(self, key: str) -> dict[str, Any]:
        return row(NORTH, f"{NAME}/{key}")

    def ask_again(self, key: str) -> None:
        """Let a person start a reconcile run."""
        person = add_person(f"person{self.item(key)['fence']}", NORTH)
        assert act(person, "reconcile", self.item(key)["op_digest"], seen(NORTH, f"{NAME}/{key}")).outcome == "applied"

    @property
    def sent(self) -> list[str]:
        return [key for method, key in self.bank.requests if method == "POST"]


@pytest.fixture(params=[SCHEMAS[1], SCHEMAS[2]])  # later releases know UUID keys and pending items
def shop(request: pytest.FixtureRequest, database: Database, bank: Provider, tmp_path: Path) -> Shop:
    made = Shop(Hosts(release=code_of(request.param), database=database, folder=tmp_path), bank)
    made.write_job()
    return made


def old_key(key: str) -> str:
    return identity_key(tenant_id=NORTH, operation_id=f"{NAME}/{key}")


def test_the_job_runs_unchanged_after_the_upgrade_with_the_same_keys(shop: Shop, superuser: Any) -> None:
    superuser.execute("DROP SCHEMA fencewatch CASCADE")
    shop.run("old", "fencewatch", "migrate")
    install_context_key(key=settings.CONTEXT_KEY)
    add_tenant(tenant_id=NORTH)
    shop.run("old", "fencewatch", "sync_job_types")
    shop.bank.answers += [act_and_hang_up, AWAY]
    shop.do("old", "in doubt", "work", "waiting")
    assert shop.sent == [old_key("in doubt")]
    definition = "SELECT fingerprint, system, moved_at FROM job_type WHERE name = %s"
    before = shop.hosts.ask(definition, NAME)

    call_command("migrate", verbosity=0)
    let_leases_run_out(superuser)
    shop.bank.answers.append(answer(200, {"id": "re_1", "status": "succeeded"}))
    shop.do("new", "take over", "new", "work")
    shop.do("old", "of an old producer")
    shop.do("new", "work")
    names = ("in doubt", "waiting", "new", "of an old producer")
    assert shop.sent == [old_key(name) for name in names]
    assert {shop.item(name)["state"] for name in names} == {"succeeded"}
    shop.run("new", "fencewatch", "sync_job_types", "--check")
    assert shop.hosts.ask(definition, NAME) == before

    shop.do("new", "before the choice")
    call_command("job_type", "uuid-keys", NAME)
    shop.do("new", "after the choice", "work")
    assert shop.sent[4:] == [old_key("before the choice"), str(shop.item("after the choice")["idempotency_key"])]


def test_an_old_worker_gives_an_unsent_item_its_own_key_for_good(shop: Shop, superuser: Any) -> None:
    shop.run("new", "fencewatch", "sync_job_types")
    shop.bank.answers += [act_and_hang_up, AWAY]
    shop.do("old", "1", "work")
    let_leases_run_out(superuser)
    shop.do("new", "take over")
    assert {key for _, key in shop.bank.requests} == {old_key("1")}
    assert (len(shop.sent), shop.item("1")["state"]) == (1, "succeeded")


@pytest.mark.parametrize("look_up", ["/refunds/by-key/{key}", None])
def test_old_processes_never_repeat_a_call_that_was_sent_with_a_uuid(
    shop: Shop, superuser: Any, look_up: str | None
) -> None:
    shop.declare(look_up)
    shop.run("new", "fencewatch", "sync_job_types")
    shop.bank.answers += [act_and_hang_up, AWAY]
    shop.do("new", "1", "work")
    make_due(superuser)
    shop.bank.answers.clear()
    shop.do("old", "work")
    assert shop.item("1")["state"] == "unknown"
    if look_up:
        shop.ask_again("1")
        shop.do("old", "reconcile", "work")
        assert shop.hosts.ask("SELECT verdict FROM reconcile_run") == [("cannot_tell",)]
        shop.ask_again("1")
        shop.do("new", "reconcile")
        assert shop.item("1")["state"] == "succeeded"
    assert shop.sent == [str(shop.item("1")["idempotency_key"])]


@pytest.mark.parametrize("has_uuid", [True, False])
@pytest.mark.parametrize("look_up", ["/refunds/by-key/{key}", None])
def test_old_processes_never_take_a_pending_item_for_a_success(
    shop: Shop, superuser: Any, look_up: str | None, has_uuid: bool
) -> None:
    """They read no `state`, so to them each reply of this provider is a success."""

    def pending(handler: Any, provider: Provider, key: str, body: object) -> None:
        is_known = handler.command == "POST" or key in shop.sent
        reply(handler, *((200, {"id": "re_1", "state": "pending"}) if is_known else (404,)))

    shop.declare(look_up)
    superuser.execute("UPDATE key_namespace SET for_all_types = %s", [has_uuid])
    shop.run("new", "fencewatch", "sync_job_types")
    shop.bank.answers += [pending] * 10
    shop.do("new", "1", "work")
    assert shop.item("1")["outcome_code"] == "pending"
    make_due(superuser)
    shop.do("old", "work")
    assert shop.item("1")["state"] in ("queued", "unknown")
    if look_up and shop.item("1")["state"] == "unknown":
        shop.ask_again("1")
        shop.do("old", "reconcile", "work")
        assert shop.item("1")["state"] == "unknown"
    assert len(shop.sent) == 1
