"""An attached table in this process: its mirror, its users, and the forms that they send."""

from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any

from django.db import connections
from django.test import Client

from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.features.foreign import job_types
from fencewatch.workitems.maintenance import batch_task as tasks
from fencewatch.workitems.mirror.profiles.mistakes import check_profile
from fencewatch.workitems.mirror.profiles.privileges import missing_grants
from fencewatch.workitems.mirror.profiles.profile_file import read_profile
from fencewatch.workitems.mirror.scanning.limits import LIMITS
from fencewatch.workitems.mirror.store import identities
from fencewatch.workitems.mirror.store.attachment import attach, is_typed_by_column
from fencewatch.workitems.mirror.store.mirror import Mirror
from fencewatch.workitems.mirror.sync import Sync
from fencewatch.workitems.mirror.table.connection import Source
from fencewatch.workitems.mirror.table.names import names_of
from fencewatch.workitems.mirror.table.table import inspect
from fencewatch.workitems.mirror.writing import recovery
from tests.factories import batches
from tests.factories.people import add_person, signed_in
from tests.fixtures.attach_folder import WHY, _form, words
from tests.fixtures.cluster import Database
from tests.mirror.team import Team

ITEM_VERBS = (
    "revoke",
    "confirm_exit",
    "reconcile",
    "redrive",
    "run_elsewhere",
    "run_now",
    "verdict",
    "abandon",
    "approve",
    "reject",
)
# A job type whose target checks the fence. A repeat is harmless, so a redrive needs no second approver.
FENCED = '[job_types.payout]\ntarget = "checks the fence"\nsettle_time = "2m"\n'


class Attached:
    """`ada` and `ben` are signed in, and may operate, approve and audit in all tenants."""

    def __init__(self, team: Team, database: Database, source: Source, mirror: Mirror, folder: Path) -> None:
        self.team, self.ours, self.source, self.mirror, self.folder = team, database.superuser, source, mirror, folder
        self.said: list[str] = []
        self.people: dict[str, Any] = {}

    def map(
        self, *, table="work_item", profile="", may_update=True, limits=LIMITS, is_temporary=False, **options: Any
    ) -> None:
        """Attach the table with the TOML text `profile` or, without that, with a mapping made from `options`."""
        if profile:
            (file := self.folder / "profile.toml").write_text(profile)
            read, mistakes = read_profile(str(file))
            self.table = check_profile(self.source, replace(read, **options), mistakes, acts=not is_temporary)
        else:
            self.table = inspect(self.source, names_of(table, **options))
        if may_update:
            self.team.run(" ".join(missing_grants(self.source, self.table).to_write))
            self.table = inspect(self.source, self.table.resolved)
        connections["owner"].ensure_connection()
        with (owner := connections["owner"].connection).transaction():
            identities.follow(owner, self.source, self.table)
            attach(owner, self.table, is_temporary=is_temporary)
        self.sync = Sync(self.source, say=self.said.append, limits=limits)

    def scan(self) -> None:
        self.sync.poll(self.mirror)

    def count(self) -> None:
        """Scan, and count the finished jobs of the whole table."""
        self.scan()
        self.sync.counting.hasten()
        self.sync.count_finished(self.mirror)
        while self.sync.counting.is_under_way:
            self.sync.count_finished(self.mirror)

    def let_settle(self, *, by: str = "2 hours", only: str | None = None) -> None:
        """Move leases and `updated_at` in the mirror back, by default so far that the settle time has passed."""
        moved, given = "- %s::interval WHERE operation_id = coalesce(%s, operation_id)", [by, only]
        with self.ours.transaction():
            self.ours.execute(f"UPDATE mirrored_row SET lease_until = lease_until {moved}", given)
            self.ours.execute("SET LOCAL ROLE fencewatch_owner; SET LOCAL fencewatch.syncs = 'on'")
            self.ours.execute(f"UPDATE work_item SET updated_at = updated_at {moved}", given)

    def recover(self) -> None:
        recovery.settle(self.mirror, self.source)

    def declare(self, toml: str = FENCED) -> list[job_types.Declared]:
        (file := self.folder / "job-types.toml").write_text(toml)
        declared = job_types.read(file, by_name=is_typed_by_column(using="keeper"))
        job_types.declare(declared)
        self.mirror.call("SELECT fencewatch.assign_job_types(100000)")
        return declared

    @cached_property
    def ada(self) -> Client:
        return self.person("ada")

    @cached_property
    def ben(self) -> Client:
        return self.person("ben")

    def person(self, name: str, tenant: str | None = None) -> Client:
        self.people[name] = user = add_person(name, tenant)
        for role in ("approver", "auditor"):
            add_membership(user_id=user.pk, tenant_id=tenant, role=role)
        return signed_in(user)

    @cached_property
    def boss(self) -> Client:
        """Ada, who also administers all tenants."""
        assert self.ada
        add_membership(user_id=self.people["ada"].pk, tenant_id=None, role="administrator")
        return self.ada

    def rule(self, job_type: str) -> str | None:
        """The approval rule in force for a job type."""
        return self.ours.execute("SELECT rules_in_force(NULL) ->> %s", [job_type]).fetchone()[0]

    def choose_rule(self, job_type: str, rule: str, client: Client | None = None, **given: str) -> Any:
        """Send the form of a job type's rule, or for "" that of the default, as a page would have shown it."""
        seen = "SELECT chosen_rule((SELECT t FROM job_type t WHERE name = %s))"
        fields = {"job_type": job_type, "rule": rule, "seen": self.ours.execute(seen, [job_type]).fetchone()[0]}
        return (client or self.boss).post("/job-types/rule/", {**fields, "reason": WHY, **given})

    def decide_rule(self, job_type: str, client: Client, decision: str = "agree") -> Any:
        """Decide the open request for a looser rule, whether or not a page offers that."""
        (entry,) = self.ours.execute(
            "SELECT request_entry FROM approval_rule WHERE job_type = %s", [job_type]
        ).fetchone()
        fields = {"job_type": job_type, "decision": decision, "request_entry": entry or 0, "reason": WHY}
        return client.post("/job-types/rule/", fields)

    def loosen(self, job_type: str, rule: str) -> None:
        """Choose a looser rule as Ada. If it needs a second approver, agree as Ben."""
        assert self.choose_rule(job_type, rule).status_code == 303
        if "ben" in self.people:
            assert self.decide_rule(job_type, self.ben).status_code == 303

    def digest(self, operation: str) -> bytes:
        ((digest,),) = self.ours.execute("SELECT op_digest FROM work_item WHERE operation_id = %s", [operation])
        return bytes(digest)

    def page(self, operation: str) -> str:
        return f"/work/{self.digest(operation).hex()}/"

    def text(self, path: str = "/", client: Client | None = None) -> str:
        response = (client or self.ada).get(path, follow=True)
        assert response.status_code == 200
        return words(response)

    def items(self) -> dict[str, str]:
        """The mirror's states, by operation id."""
        return dict(self.ours.execute("SELECT operation_id, state FROM work_item").fetchall())

    def alarms(self) -> dict[str, str]:
        return dict(self.ours.execute("SELECT operation_id, alarm FROM mirrored_row WHERE alarm <> ''").fetchall())

    def form(self, operation: str, verb: str, client: Client | None = None) -> tuple[str, dict[str, str]] | None:
        """The address and the hidden fields of the form for an action or for its request, if the page offers one."""
        return _form((client or self.ada).get(self.page(operation)).text, f"/{verb}/")

    def send(self, form: tuple[str, dict[str, str]] | None, client: Client | None = None, **given: str) -> Any:
        assert form is not None, "the page does not offer it"
        return (client or self.ada).post(form[0], {**form[1], "reason": WHY, **given})

    def agreement(self) -> tuple[str, dict[str, str]] | None:
        """The form by which Ben, as the second approver, agrees to the pending request."""
        return _form(self.ben.get("/requests/").text, "/agree/")

    def agree(self) -> Any:
        return self.send(self.agreement(), self.ben)

    def act(self, operation: str, verb: str, **given: str) -> None:
        """Send the action's form as Ada. If the action needs a second approver, agree as Ben."""
        form = self.form(operation, verb)
        assert form is not None, self.text(self.page(operation))
        answer = self.send(form, **given)
        if answer.status_code == 303 and "/request/" in form[0]:
            answer = self.agree()
        assert answer.status_code == 303, words(answer)

    def deny(self, operation: str) -> None:
        self.act(operation, "verdict", verdict="did_not_happen", evidence="no such payment on the statement")

    def rule_out(self, *operations: str) -> None:
        """Let the settle time of these quarantined jobs pass, and record that they did not happen."""
        for operation in operations:
            self.let_settle(only=operation)
            self.deny(operation)

    def redrive(self, *operations: str) -> None:
        """Let the settle time pass, record that these did not happen, and run them again."""
        self.let_settle()
        for operation in operations:
            self.deny(operation)
            self.act(operation, "redrive")

    def start_batch(self, verb: str, operations: list[str], **given: Any) -> Any:
        assert self.ada
        batch = batches.preview(self.people["ada"], verb, [self.digest(one) for one in operations], **given)
        batches.start(self.people["ada"], batch, first_items=len(operations))
        return batch

    def run_batches(self, steps: int = 1) -> None:
        for _ in range(steps):
            self.ours.execute(
                "UPDATE batch SET due_at = clock_timestamp() WHERE due_at IS NOT NULL AND stage <> 'asked'"
            )
            tasks.carry_out(seconds=0)

    def entries(self, operation: str) -> list[tuple[str, str]]:
        """The verb and the outcome of each audit entry about an action on the item."""
        statement = "SELECT verb, outcome FROM audit_entry WHERE op_digest = %s AND verb = ANY (%s) ORDER BY entry_id"
        return self.ours.execute(statement, [self.digest(operation), list(ITEM_VERBS)]).fetchall()
