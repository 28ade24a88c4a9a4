"""On an attached table, a user sees only the job types that occur in their tenants."""

import html
import io
import re
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest
from django.core.management import CommandError, call_command
from django.test import Client, override_settings
from django.urls import get_resolver
from django.utils import timezone

from fencewatch.dashboard.pages.common.action_forms import token_for
from fencewatch.dashboard.people import directory
from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.db.guards import install
from fencewatch.workitems.db.tenancy import add_membership, add_to_team
from fencewatch.workitems.features.alerting.metrics.tasks import count
from fencewatch.workitems.features.alerting.notifications.channels import ITEM_STATES, Channel, Message, Sent
from fencewatch.workitems.features.alerting.notifications.notifier import notify
from fencewatch.workitems.features.audit import seals
from fencewatch.workitems.features.retention.rules import Rule, set_rule
from fencewatch.workitems.mirror.scanning.limits import LIMITS
from fencewatch.workitems.models import JobType
from tests.factories import batches, reviews
from tests.factories.actions import form_values
from tests.factories.administrators import add_administrator, tenant_digest
from tests.factories.api_client import api_of
from tests.factories.people import add_person, signed_in
from tests.factories.provider_files import covering, provider_file
from tests.fixtures.attach_folder import WHY, _form, words
from tests.mirror.attached import Attached
from tests.mirror.crawling import crawl
from tests.mirror.searching import hits, in_payloads
from tests.mirror.shop import SHOP, add
from tests.mirror.team import Team

OURS, THEIRS, UNUSED, MISSING = "dunning-acme", "dunning-globex", "payout-initech", "dunning-hooli"
HIDDEN = re.compile(r".{0,60}(?:globex|initech).{0,30}")
SUFFIXES = {"north": "acme", "south": "globex"}
FILE = "".join(
    f'[job_types.{name}]\nproducer_team = "billing"\nrunbook = "https://wiki.example/{name}"\n'
    for name in (OURS, THEIRS, UNUSED)
)


def types_of(user: Any) -> set[str]:
    """The job types that the dashboard's role can read for a user, without the one of untyped jobs."""
    with operator_context(user.pk):
        return set(JobType.objects.exclude(name="legacy").values_list("name", flat=True))


def test_a_user_sees_the_job_types_whose_jobs_were_listed_counted_or_found_in_their_tenants(team: Team, attach) -> None:
    SHOP.create(team)
    (listed,) = add(team, "failed", of="listed")
    add(team, "waits", of="unlisted", attempts=0, due_in="-1 second")
    add(team, "failed", of="old", ago="8 days")
    add(team, "done", of="finished")
    add(team, "done", of="found", ago="8 days", payload='{"shop": "north", "to": "mia@example.com"}')
    for name in ("old", "found", THEIRS):
        add(team, "failed", of=name, shop="south")
    attached = attach(profile=SHOP.profile, limits={**LIMITS, "queued": 1})
    add(team, "waits", of="listed", attempts=0, due_in="-1 minute", ago="1 hour")
    attached.declare(FILE)
    attached.count()
    nora, sue, both = add_person("nora", "north"), add_person("sue", "south"), add_person("bo", "north", "south")
    north, south = {"listed", "unlisted", "old", "finished"}, {"old", "found", THEIRS}
    assert [types_of(user) for user in (nora, sue, both)] == [north, south, north | south]
    assert types_of(add_person("al", None)) == {*north, *south, OURS, UNUSED}
    assert list(JobType.objects.values_list("name", flat=True)) == ["legacy"]  # without a user

    assert len(hits(in_payloads(attached.person("pia", "north"), "mia@example.com"))) == 1
    team.run(f"UPDATE jobs SET type = 'renamed' WHERE id = {listed}")
    attached.scan()
    team.run("DELETE FROM jobs")
    attached.count()
    assert (types_of(nora), types_of(sue)) == ({*north, "found", "renamed"}, south)


def test_an_upgrade_takes_the_job_types_of_each_tenant_from_what_the_mirror_has(team: Team, attach) -> None:
    SHOP.create(team)
    add(team, "failed", of="listed")
    add(team, "failed", of="old", ago="8 days")
    add(team, "done", of="finished")
    for name in ("old", THEIRS):
        add(team, "failed", of=name, shop="south")
    attached = attach(profile=SHOP.profile)
    attached.count()
    nora = add_person("nora", "north")
    attached.ours.execute("DELETE FROM name_in_use")
    assert types_of(nora) == set()
    install.install(again=True)
    assert types_of(nora) == {"listed", "old", "finished"}


def test_an_administrator_without_another_role_can_choose_a_producer_team(team: Team, attach) -> None:
    SHOP.create(team)
    attach(profile=SHOP.profile).declare(FILE)
    with operator_context(add_administrator("boss", None).pk):
        assert directory.producer_teams() == ["billing"]


def two_tenants(team: Team, attach) -> Attached:
    """Attach a table in which each tenant has job types of its own, and let users of all tenants work on both."""
    SHOP.create(team)
    jobs = {}
    for shop, suffix in SUFFIXES.items():
        of = {"of": f"dunning-{suffix}", "shop": shop}
        jobs[shop] = add(team, "failed", 3, **of) + add(team, "runs", 3, ago="3 hours", **of)
        add(team, "failed", error="Invalid address", **of)
        add(team, "waits", attempts=3, ago="2 hours", **of)
        add(team, "waits", of=f"waiting-{suffix}", shop=shop, attempts=0, ago="1 hour", due_in="-1 hour")
        add(team, "failed", of=f"old-{suffix}", shop=shop, ago="8 days")
        add(team, "done", of=f"finished-{suffix}", shop=shop)
    attached = attach(
        profile=SHOP.profile.replace("ELSE 'dead'", "ELSE CASE WHEN error ~ 'Inv' THEN 'quarantined' ELSE 'dead' END")
    )
    attached.declare(FILE)
    attached.let_settle()
    assert attached.boss
    assert attached.ben
    for shop, (requested, vanished, _, in_batch, *_) in jobs.items():
        name = f"dunning-{SUFFIXES[shop]}"
        attached.deny(requested)
        assert attached.send(attached.form(requested, "redrive")).status_code == 303
        attached.start_batch("revoke", [in_batch])
        team.run(f"DELETE FROM jobs WHERE id = {vanished}")
        assert attached.choose_rule(name, "one").status_code == 303
        set_rule(Rule(kind="work", job_type=name, keep_days=4000), reason=WHY)
        cause = re.findall(rf'href="(/causes/[^"]*{name}[^"]*)"', attached.ada.get("/").text)[0]
        taking = _form(attached.ada.get(html.unescape(cause)).text, "/take/")
        assert attached.send(taking, **form_values("take")).status_code == 303
    attached.start_batch("revoke", [of_shop[-1] for of_shop in jobs.values()])
    attached.count()
    count()
    seals.seal()
    # These two are filed under the north alone, but their filters name the south's job type.
    north = tenant_digest("north").hex()
    chosen = {"verb": "revoke", "filter": {"stalled": True, "tenant": north, "type": [OURS, THEIRS]}}
    made = api_of(attached.people["ada"]).post("batches", chosen, key="by-filter")
    batches.start(attached.people["ada"], made.json()["batches"][0]["batch"])
    exported = {"format": "csv", "tenant": north, "job_type": THEIRS, "reason": WHY}
    assert "entry" in text_of(attached.ada.post("/audit/export/", exported))
    seals.seal()
    return attached


def text_of(response: Any) -> str:
    body = b"".join(response.streaming_content) if response.streaming else response.content
    if body.startswith(b"PK"):
        with zipfile.ZipFile(io.BytesIO(body)) as archive:
            body = b"".join(map(archive.read, archive.namelist()))
    return body.decode()


def routes() -> list[str]:
    """The path of each route that has no parameter, so that a new page or list of the API is read too."""
    return [
        f"/{route.pattern}" for route in get_resolver().url_patterns if re.fullmatch(r"[\w./-]*", str(route.pattern))
    ]


def pages(attached: Attached, client: Client) -> Iterator[tuple[str, str]]:
    """Yield each page and export of a user, with its address."""
    starts = [route for route in routes() if not route.startswith("/api/")]
    for path, response in crawl(attached, starts, of_each=3, client=client).items():
        yield path, text_of(response)
    path, fields = _form(client.get("/work/ids/?state=unknown").text, "/ids/")
    month = f"{timezone.now():%Y-%m}"
    yield path, text_of(client.post(path, fields | {"format": "csv", "reason": WHY}))
    yield "/audit/export/", text_of(client.post("/audit/export/", {"format": "csv", "reason": WHY}))
    yield "review", client.get(f"/audit/reviews/{month}/").text
    yield "search", in_payloads(client, "shop").text
    bundle = reviews.download(client, attached.folder / "bundle.zip", month, keeper=False)
    with zipfile.ZipFile(bundle) as archive:
        yield "bundle", b"".join(map(archive.read, archive.namelist())).decode()


def api_answers(user: Any) -> Iterator[tuple[str, str]]:
    """Yield each list of the API, and the first thing of each kind."""
    api = api_of(user)
    for path in (route.removeprefix("/api/v1/") for route in routes() if route.startswith("/api/v1/")):
        yield f"API {path}", api.get(path).text
    for path, member, key in (
        *(("items", "items", "digest"), ("causes", "causes", "cause"), ("requests", "requests", "request")),
        *(("batches", "batches", "batch"), ("audit-entries", "entries", "entry")),
    ):
        answer = api.get(f"{path}/{api.get(path).json()[member][0][key]}")
        assert answer.status_code == 200
        yield f"API {path}/…", answer.text


def output_of(*arguments: object) -> str:
    output = io.StringIO()
    try:
        call_command(*map(str, arguments), stdout=output, stderr=output)
    except (CommandError, SystemExit) as error:
        output.write(str(error))
    return output.getvalue()


def notification(tenant: str) -> str:
    sent: list[Message] = []

    def send(messages: list[Message]) -> list[Sent]:
        sent.extend(messages)
        return [Sent(took=1, failures=())] * len(messages)

    tenants = (tenant_digest(tenant),)
    notify(
        [Channel(name="chat", urls=("json://127.0.0.1",), states=ITEM_STATES, trouble=True, tenants=tenants)],
        sending=send,
    )
    return " ".join(f"{message.title} {message.body}" for message in sent)


def answers_about(name: str, client: Client, user: Any, report: Path) -> dict[str, Any]:
    """Name a job type wherever a user can. Return the answers without that name and without numbers."""
    api, found = api_of(user), {}
    for path in (
        *("/job-types/?", "/work/?", "/trends/?", "/audit/?", "/causes/?state=unknown&", "/runbooks/many-unknown/?"),
        *("/inbox/items/?because=unparseable&", "/work/ids/?", "/reports/?"),
    ):
        found[path] = client.get(f"{path}type={name}")
    found["rule"] = client.post("/job-types/rule/", {"job_type": name, "rule": "two", "seen": "two", "reason": WHY})
    found["report"] = client.post("/reports/", {"type": name, "file": provider_file(covering()), "end": "yes"})
    found["API items"] = api.get("items", type=name)
    cause = {"stalled": "yes", "type": name}
    token = token_for(user.pk, "take", urlencode(cause), "", None)
    found["take"] = client.post("/causes/take/", cause | form_values("take") | {"token": token}, follow=True)
    taken = api.get("audit-entries", limit=1).json()["entries"][0]
    texts = {place: f"{'found' if one.status_code < 400 else 'refused'} {words(one)}" for place, one in found.items()}
    texts["audit entry"] = f"{taken['verb']} {taken['job_type']}"
    texts["batch new"] = output_of("batch", "new", "revoke", "--stalled", "--job-type", name)
    texts["work list"] = output_of("work", "list", "--job-type", name)
    texts["report command"] = output_of("report", report, "--job-type", name)
    return {place: re.sub(r"\d+", "", text.replace(name, "NAME")) for place, text in texts.items()}


def test_nothing_for_one_tenant_names_a_job_type_of_another(
    team: Team, attach, monkeypatch: pytest.MonkeyPatch
) -> None:
    attached = two_tenants(team, attach)
    client, nora = attached.person("nora", "north"), attached.people["nora"]
    add_membership(user_id=nora.pk, tenant_id="north", role="administrator")
    add_to_team(user_id=nora.pk, team="billing")  # a team of one cannot approve, so People names its job types
    monkeypatch.setenv("FENCEWATCH_TOKEN", api_of(nora).token)
    (report := attached.folder / "report.csv").write_bytes(provider_file(covering()).read())
    with override_settings(SHARED_SECONDS=60):
        for path in ("/", "/job-types/", "/trends/", "/work/", "/inbox/"):  # these reads fill the shared cache
            assert THEIRS in signed_in(attached.people["ben"]).get(path).text
        shown = dict(pages(attached, client))
    shown |= api_answers(nora)
    shown |= {
        "work list": output_of("work", "list"),
        "work requests": output_of("work", "requests"),
        "batch new": output_of("batch", "new", "revoke", "--stalled"),
        "notification": notification("north"),
    }
    assert {place: found[0] for place, text in shown.items() if (found := HIDDEN.findall(text))} == {}
    naming_ours = {
        *("/", "/work/", "/trends/", "/inbox/", "/job-types/", "/data/", "/audit/", "/people/", "/reports/"),
        *("/batches/", "/requests/", "/alarms/", "/work/ids/", "/audit/export/", "search", "bundle"),
        *("API items", "API causes", "work list", "notification"),
    }
    assert {place for place in naming_ours if OURS not in shown[place]} == set()
    assert [kind for kind in ("waiting", "finished") if f"{kind}-acme" not in shown["/job-types/"]] == []
    assert ("old-acme" in shown["/unlisted/"], f"rule of {OURS}" in shown["notification"]) == (True, True)

    theirs, missing = (answers_about(name, client, nora, report) for name in (THEIRS, MISSING))
    assert theirs == missing
    assert [client.get("/job-types/", {"type": name}).status_code for name in (OURS, THEIRS)] == [200, 404]

    # Metrics are those of the installation. No tenant has its own, and no user's token opens them.
    with override_settings(METRICS_TOKEN="m" * 40):
        assert [one.get("/metrics").status_code for one in (client, api_of(nora).client)] == [401, 401]
        metrics = Client(headers={"Authorization": f"Bearer {'m' * 40}"}).get("/metrics").text
    assert (OURS in metrics, re.findall("north|south|tenant=", metrics)) == (True, [])
