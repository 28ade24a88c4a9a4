"""
Nothing that a user of one tenant can fetch shows another tenant's text, or changes with that tenant's work.

The own tenant's users fetch every route before and after the foreign tenant's users have sent every form. `SHARED` and
`planting.PUBLISHED` are the exceptions, which docs/reference/threat-model.md names.
"""

import difflib
import html
import io
import json
import re
import zipfile
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, fields, replace
from datetime import datetime
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pytest
from django.core.management import CommandError, call_command
from django.urls import resolve

from fencewatch.dashboard.people import tokens
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.features.alerting.metrics.tasks import count
from fencewatch.workitems.queries.trends.trends import Totals
from tests.factories import batches, items, provider_files, rollups, worker_reports
from tests.factories.audit_log import seal_and_publish
from tests.factories.volatile import VOLATILE
from tests.matrix import planting
from tests.matrix.planting import MARK, PUBLISHED, ROWS
from tests.matrix.rows import fill, routes
from tests.matrix.worlds import FOREIGN, OWN, ROLES, World, make_world, with_all_roles

DOWNLOADS = ("/work/ids/", "/audit/export/", "/audit/reviews/<period>/bundle/", "/work/find/", "/api/v1/items/find")
CAUSES = tuple(f"/causes/?{which}&type={planting.CAUSE_TYPE}" for which in ("state=unknown", "stalled=yes"))
# All tenants share one chain of seals. These are the addresses that show it, each with the part that may change.
SHARED = {
    r"/audit/\d+/proof/": r"(?s)\n.*",
    r"/audit/": r'seal [\d,]+|name="(seal|chained)" value="\w+"',
}

type Answers = dict[tuple[str, str], str]  # by role and address


@dataclass(frozen=True)
class Outcome:
    before: Answers
    after: Answers
    downloads: Answers
    planted: set[str]


def unpacked(body: str) -> str:
    if not body.startswith("PK"):
        return body
    with zipfile.ZipFile(io.BytesIO(body.encode("latin-1"))) as archive:
        return "\n".join(archive.read(name).decode("latin-1") for name in archive.namelist())


class Reader:
    """A user with one role in the own tenant, and all the addresses and commands that they can try."""

    def __init__(self, world: World, role: str, objects: dict[str, dict[str, Any]], folder: Path) -> None:
        self.world, self.role, self.objects, self.folder = world, role, dict(objects), folder
        (self.caller,) = [one for one in world.page_callers if one.role == role and not one.everywhere]
        self.token = tokens.make(user=self.caller.user, label="reader", days=1)
        for route, row in ROWS.items():
            if row.owned and role in (row.get or ()):
                self.objects[route] = row.about(replace(world.own, owner=self.caller.user))
        self.paths: list[str] = []

    def send(self, method: str, path: str, data: dict[str, Any]) -> str:
        self.world.own.superuser.execute("DELETE FROM sign_in_limit")  # the counts for all rate limits
        caller = replace(self.caller, token=self.token) if path.startswith("/api/") else self.caller
        answer = self.world.site.send(caller, method, path, data)
        assert answer.status != 500, path
        return f"{answer.status} {answer.location}\n{unpacked(answer.body)}"

    def explore(self, shapes: set[tuple[str, ...]]) -> None:
        """Collect each route that has a GET, and from its page one link of each shape that is not in `shapes` yet."""
        for route in routes():
            row = ROWS[route]
            if row.get and (route in self.objects or not row.owned) and not route.startswith("/sign-in/"):
                self.paths.append(fill(f"{route}?{row.query}" if row.query else route, self.objects.get(route, {})))
        shapes |= {shape_of(path) for path in self.paths}
        for path in list(self.paths):
            for link in re.findall(r'href="(/(?!static|sign-in)[^"#]*)', self.send("GET", path, {})):
                if (shape := shape_of(html.unescape(link))) not in shapes:
                    shapes.add(shape)
                    self.paths.append(html.unescape(link))

    def command(self, *words: str) -> str:
        (file := self.folder / "token").write_text(self.token)
        output = io.StringIO()
        with suppress(SystemExit):
            try:
                call_command(*words, "--token-file", str(file), stdout=output, stderr=output)
            except CommandError as error:
                output.write(str(error))
        return output.getvalue()

    def fetch(self) -> Answers:
        names = {name: str(value) for it in self.objects.values() for name, value in it.items()}
        commands = [
            *(("work", "list", *how) for how in ((), ("--json",))),
            *(("work", "requests", *how) for how in ((), ("--json",))),
            *(("work", "show", names["digest"], *how) for how in ((), ("--json",))),
            ("work", "show", self.objects["held"]["digest"]),
            ("batch", "show", names["batch_id"]),
            ("erase", "record", names["erasure_id"]),
        ]
        held = self.objects["held"]["digest"]
        paths = [*self.paths, f"/work/{held}/", f"/api/v1/items/{held}", f"/readiness/?type={planting.HELD_TYPE}"]
        found = {(self.role, path): self.send("GET", path, {}) for path in (*paths, *CAUSES)}
        return found | {(self.role, " ".join(words)): self.command(*words) for words in commands}

    def download(self) -> Answers:
        """Fetch what needs a POST. Each adds an audit entry, so two of them cannot be compared."""
        found = {}
        for route in DOWNLOADS:
            it = ROWS[route].about(self.world.own) if ROWS[route].about else {}
            found[self.role, route] = self.send("POST", fill(route, it), ROWS[route].form(it, self.caller))
        found[self.role, "jsonl"] = self.send("POST", "/audit/export/", {"format": "jsonl", "reason": "yearly audit"})
        file = self.folder / f"{self.role}.csv"
        found[self.role, "export-ids"] = self.command("work", "export-ids", str(file), "--reason", "for support")
        found[self.role, "its file"] = file.read_text() if file.exists() else ""
        file.write_bytes(provider_files.provider_file(provider_files.covering()).read())
        found[self.role, "report"] = self.command("report", str(file), "--job-type", items.JOB_TYPE)
        return found


def shape_of(path: str) -> tuple[str, ...]:
    """Return a link's route and query, without the values that name an object or a time."""
    parts = urlsplit(path)
    query = (f"{name}={value if value.isalpha() else ''}" for name, value in parse_qsl(parts.query))
    return (resolve(parts.path).route, *sorted(query))


def stop_the_clock(superuser: Any) -> datetime:
    """Let pages read as of one moment, which lies after the test's end, and let charts get no further minute."""
    (moment,) = superuser.execute("SELECT date_trunc('minute', now()) + '20 minutes 30 seconds'").fetchone()
    superuser.execute(
        f"CREATE OR REPLACE FUNCTION page_clock() RETURNS timestamptz LANGUAGE sql RETURN '{moment}'::timestamptz;"
        " CREATE OR REPLACE FUNCTION roll_up(clock timestamptz) RETURNS void LANGUAGE sql AS ''"
    )
    return moment


@pytest.fixture(scope="module")
def outcome(cluster: Any, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Outcome]:
    folder = tmp_path_factory.mktemp("readers")
    with make_world(cluster, folder, is_mounted=False) as world:
        superuser = world.own.superuser
        chief, both = with_all_roles("chief", None), with_all_roles("both", OWN)
        for role in ROLES:
            add_membership(user_id=both.pk, tenant_id=FOREIGN, role=role)
        objects = {
            route: row.about(world.own) for route, row in ROWS.items() if row.get and row.about and not row.owned
        }
        items.add_job_type(planting.HELD_TYPE)
        items.enqueue(OWN, "waiting", job_type=planting.HELD_TYPE)
        items.add_job_type(planting.CAUSE_TYPE, settle_seconds=0, second_person=["verdict"])
        planting.add_to_causes(OWN, world.own.colleague)
        objects = {"held": {"digest": bytes(items.row(OWN, "waiting")["op_digest"]).hex()}} | objects
        readers = [Reader(world, role, objects, folder) for role in ROLES]
        batches.run(superuser=superuser)
        superuser.execute("UPDATE batch SET due_at = NULL")  # from now on, the keeper runs only new batches
        # Next steps and assignees go by the real clock, so nothing may expire between the two readings.
        superuser.execute("UPDATE reconcile_run SET expires_at = now() + interval '1 day' WHERE ended_at IS NULL")
        with items.guard_off(superuser):
            superuser.execute(
                "UPDATE work_item SET lease_expires_at = now() - interval '1 hour'"
                " WHERE state = 'claimed' AND job_type = %s",
                [planting.CAUSE_TYPE],
            )

        # These steps concern the own tenant too, so they come before the comparison. Their texts must still not show.
        planting.write_on_job_types(chief)
        planting.write_about_both(both, chief)
        for user in (chief, both):
            planting.sign_off(user)
        minute = rollups.end_minute(superuser) - rollups.MINUTE
        rollups.add_minute(superuser, minute, OWN, finished=1)
        moment = stop_the_clock(superuser)
        superuser.execute("SELECT roll_up_causes(%s, %s)", [minute, moment])
        worker_reports.report_work()
        superuser.execute("UPDATE worker_presence SET seen_at = %s", [moment])
        shapes: set[tuple[str, ...]] = set()
        for reader in readers:
            reader.explore(shapes)
        seal_and_publish()
        before = {key: text for reader in readers for key, text in reader.fetch().items()}

        for user in (world.foreign.colleague, chief):
            token = tokens.make(user=user, label="writer", days=1)
            planting.post_everywhere(world, user, token, only_about_objects=user == chief)
        planting.sign_off(world.foreign.colleague)
        planting.change_work(world, chief)
        planting.work_on_causes()
        superuser.execute("SELECT roll_up_causes(%s, %s)", [minute, moment])
        superuser.execute("UPDATE worker_presence SET usage = %s", [json.dumps(worker_reports.STARVING)])
        rollups.add_minute(superuser, minute, FOREIGN, **{figure.name: 77 for figure in fields(Totals)})
        count()
        seal_and_publish()

        after = {key: text for reader in readers for key, text in reader.fetch().items()}
        downloads = {key: text for reader in readers for key, text in reader.download().items()}
        yield Outcome(before, after, downloads, set(re.findall(rf"{MARK}\.(\w+)", stored_text(superuser))))


def stored_text(superuser: Any) -> str:
    tables = superuser.execute(
        "SELECT oid::regclass::text FROM pg_class WHERE relnamespace = 'fencewatch'::regnamespace AND relkind = 'r'"
    ).fetchall()
    return " ".join(row for (table,) in tables for (row,) in superuser.execute(f"SELECT t::text FROM {table} t"))


def test_the_marks_are_stored_and_the_readers_get_their_own_data(outcome: Outcome) -> None:
    assert outcome.planted >= {
        *("take", "assign", "hold", "sign_off", "operation", "worker", "code", "source"),
        *("own_take", "_work_digest_reveal_reason", "_work_digest_request_verdict_evidence"),
        *("_batches_batch_id_start_reason", "_api_v_batches_batch_id_start_reason", "_data_hold_reason"),
        *("_audit_reviews_period_mark_note", "_audit_export_reason", "_people_user_id_change_reason"),
    }
    # A command's output has no status, but may begin with a random id that looks like one.
    pages = [(shape_of(address)[0], text) for (_, address), text in outcome.after.items() if address.startswith("/")]
    tried = {route for route, _ in pages}
    opened = {route for route, text in pages if text.startswith(("200", "302"))}
    assert len(tried) > 40
    assert tried - opened <= {"health/"}
    assert "test.held" in outcome.after["viewer", "work list"]
    assert all(outcome.downloads["auditor", route].startswith("200") for route in DOWNLOADS[1:3])
    assert any(PUBLISHED in text for text in outcome.after.values())


def test_the_compared_pages_of_causes_have_each_kind_of_number(outcome: Outcome) -> None:
    unknown, stalled = (outcome.after["operator", address] for address in CAUSES)
    for part in ('class="bar"', 'id="by-tenant"', 'id="by-worker"', 'id="first-items"', "data-step"):
        assert (part in unknown, part in stalled) == (True, True), part
    assert all(part in unknown for part in ('id="by-error"', "for 1 of these items", "on 1 item"))


def test_no_answer_holds_another_tenants_text(outcome: Outcome) -> None:
    answers = [*outcome.before.items(), *outcome.after.items(), *outcome.downloads.items()]
    leaks = {
        f"{role} {address}: {mark}" for (role, address), text in answers for mark in re.findall(rf"{MARK}[\w.]*", text)
    }
    assert not leaks, "\n".join(sorted(leaks))


def test_no_answer_changes_with_another_tenants_work(outcome: Outcome) -> None:
    def lines(address: str, text: str) -> list[str]:
        for where, part in SHARED.items():
            text = re.sub(part, "", text) if re.match(where, address) else text
        return re.split(r"\n|(?<=>)(?=<)|(?<=,) ?(?=\")", VOLATILE.sub("", text))

    changes = {
        f"{address}: {line[:300]}"
        for (role, address), text in outcome.before.items()
        for line in difflib.unified_diff(lines(address, text), lines(address, outcome.after[role, address]), n=0)
        if not line.startswith(("---", "+++", "@@"))
    }
    assert not changes, "\n".join(sorted(changes))
