"""The pages of the audit log: who may read which entries, how they are shown, and what an export contains."""

import csv
import hashlib
import io
import json
import re
import subprocess
import sys
import zipfile
from collections.abc import Callable, Iterator
from html import unescape
from http.cookiejar import CookieJar
from pathlib import Path
from typing import Any
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, build_opener

import pytest
from django.db import connections
from django.http import QueryDict
from django.test import Client, override_settings
from django.test.utils import CaptureQueriesContext
from django.urls import reverse

from fencewatch.dashboard.pages.audit.forms import EntryFilterForm
from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.audit.check_audit import ONLY_AN_EXPORT
from fencewatch.workitems.db.tenancy import add_membership, remove_membership, take_right
from fencewatch.workitems.features.audit import seals, tasks
from fencewatch.workitems.features.audit.signing_keys import make_key, read_key, write_key
from fencewatch.workitems.queries.common.scope import BadFilter
from fencewatch.workitems.verbs import ITEM_VERBS
from tests.factories.actions import act, seen
from tests.factories.audit_log import as_superuser_without_guards
from tests.factories.items import add_job_type, claim_one, enqueue
from tests.factories.page_forms import TOKEN
from tests.factories.people import PASSWORD, add_person, digest_of, signed_in
from tests.fixtures.cluster import TENANTS, Cluster, Database, point_aliases_at
from tests.fixtures.processes import Pages, wait_until

CHECKER = Path(__file__).parents[4] / "workitems/audit/check_audit.py"
HOSTILE = (
    '=HYPERLINK("https://evil.example","x")',
    "+1+1",
    "-2",
    "@SUM(A1)",
    "\tcmd",
    "\rcmd",
    "\n+1+1",
    " \n =1+1",
    "\N{NO-BREAK SPACE}-2",
    "\N{ZERO WIDTH SPACE}@SUM(A1)",
    "\N{FULLWIDTH EQUALS SIGN}1+1",
    " \N{FULLWIDTH PLUS SIGN}1",
    "\N{PILE OF POO} \N{RIGHT-TO-LEFT OVERRIDE}moji",
    "'; DROP TABLE audit_entry; --",
    "<script>alert(1)</script><img src=x onerror=alert(1)>{{ 1 }}",
    'a "quoted", cell\nwith lines',
)

type Enter = Callable[..., int]


@pytest.fixture
def enter(tenants: tuple[str, str]) -> Enter:
    """``enter("north", why="...")``: write an entry of this tenant, or of none, and return its number."""

    def enters(tenant: str | None, *, verb: str = "test", why: str | None = "because", **more: Any) -> int:
        names = {"outcome": "applied", "subject": None, "proof": "", "item": None, "person": None} | more
        with connections["owner"].cursor() as cursor:
            cursor.execute(
                "SELECT fencewatch.enter(%s, %s, of_tenant => (SELECT tenant_digest FROM tenant WHERE tenant_id = %s),"
                " why => %s, proof => %s, of_subject => %s::jsonb, of_item => %s)",
                [verb, names["outcome"], tenant, why, names["proof"], names["subject"], names["item"]],
            )
            (number,) = cursor.fetchone()
        return int(number)

    return enters


class People(dict[str, Client]):
    """Signed-in clients of several people. Each person is added when a test first uses the client."""

    def __missing__(self, who: str) -> Client:
        name, tenants, role = {
            "north": ("noor", ("tenant-north",), "auditor"),
            "every": ("eva", (None,), "auditor"),
            "operator": ("olga", TENANTS, "operator"),
            "stranger": ("sam", (), ""),
        }[who]
        return self.setdefault(who, signed_in(add_person(name, *tenants, role=role)))


@pytest.fixture
def people(tenants: tuple[str, str]) -> People:
    return People()


@pytest.fixture(scope="module")
def log_of_one(cluster: Cluster) -> Iterator[tuple[Database, Client]]:
    """A log with one entry and an auditor of its tenant, for tests of refused requests."""
    with cluster.database() as made:
        yield made, People()["every"]


def one(number: int) -> str:
    return reverse("entry", args=[number])


def listed(client: Client, query: str = "") -> list[int]:
    answer = client.get(reverse("audit") + query)
    assert answer.status_code == 200, answer.content.decode()
    return [int(number) for number in re.findall(r'<tr id="a-(\d+)"', answer.content.decode())]


# ---------------------------------------------------------------------------------------------------------------
# Who reads what
# ---------------------------------------------------------------------------------------------------------------
def test_auditors_read_the_entries_of_their_tenants_and_only_those_of_all_what_concerns_none(
    people: People, enter: Enter, tenants: tuple[str, str]
) -> None:
    north, south, none = enter(tenants[0]), enter(tenants[1]), enter(None)
    assert {north} <= set(listed(people["north"]))
    assert not {south, none} & set(listed(people["north"]))
    assert {north, south, none} <= set(listed(people["every"]))
    for number in (north, south, none):
        assert people["every"].get(one(number)).status_code == 200
    assert people["north"].get(one(north)).status_code == 200


def test_a_foreign_entry_and_one_that_never_was_get_the_same_answer(
    people: People, enter: Enter, tenants: tuple[str, str]
) -> None:
    foreign, none = enter(tenants[1]), enter(None)
    seals.seal()
    for name in ("entry", "entry-proof"):
        answers = [people["north"].get(reverse(name, args=[number])) for number in (foreign, none, 10**17)]
        assert {answer.status_code for answer in answers} == {404}
        assert len({TOKEN.sub(b"", answer.content) for answer in answers}) == 1


@pytest.mark.parametrize("who", ["operator", "stranger"])
def test_somebody_without_the_right_gets_a_sentence_that_says_which(
    people: People, enter: Enter, tenants: tuple[str, str], who: str
) -> None:
    number = enter(tenants[0])
    for url in (reverse("audit"), one(number), one(10**17), reverse("entry-proof", args=[number])):
        answer = people[who].get(url)
        assert answer.status_code == 403
        assert ("You have no role" if who == "stranger" else "read_audit") in answer.content.decode()
    assert people[who].post(reverse("audit-export"), {"format": "csv", "reason": "x"}).status_code == 403


def test_the_way_to_the_log_is_shown_to_those_who_may_go_it(people: People) -> None:
    link = f'href="{reverse("audit")}"'
    for who in ("north", "every", "operator", "stranger"):
        assert (link in people[who].get(reverse("work")).content.decode()) == (who in {"north", "every"}), who
    take_right(role="auditor", verb="read_audit", reason="test")
    assert link not in people["every"].get(reverse("work")).content.decode()
    assert people["every"].get(reverse("audit")).status_code == 403


def test_the_log_asks_for_a_sign_in_and_takes_no_writes(people: People, enter: Enter) -> None:
    number = enter(None)
    for url in (reverse("audit"), one(number), reverse("entry-proof", args=[number])):
        assert Client().get(url).status_code == 302
        assert people["every"].post(url).status_code == 405
    assert Client().post(reverse("audit-export")).status_code == 302
    assert people["every"].get(reverse("audit-export"))["Location"] == reverse("audit")


def test_looking_is_not_entered(people: People, enter: Enter, superuser: Any) -> None:
    number, client = enter(None), people["every"]
    seals.seal()
    before = superuser.execute("SELECT count(*) FROM audit_entry").fetchone()
    for url in (reverse("audit"), one(number), reverse("entry-proof", args=[number])):
        assert client.get(url).status_code == 200
    assert superuser.execute("SELECT count(*) FROM audit_entry").fetchone() == before


def test_an_auditor_cannot_act_on_items(people: People, tenants: tuple[str, str]) -> None:
    add_job_type()
    enqueue(tenants[0])
    claim_one()
    digest = bytes.fromhex(digest_of(tenants[0]))
    person = add_person("ada", None, role="auditor")
    for verb in ITEM_VERBS:
        assert act(person, verb, digest, seen(tenants[0])).because == "not_permitted", verb


# ---------------------------------------------------------------------------------------------------------------
# The list
# ---------------------------------------------------------------------------------------------------------------
def test_pages_go_on_without_a_gap_or_a_repeat_even_at_equal_times(
    people: People, enter: Enter, tenants: tuple[str, str], superuser: Any
) -> None:
    wanted = [enter(tenants[0]) for _ in range(120)]
    as_superuser_without_guards(
        superuser,
        f"UPDATE audit_entry SET at = date_trunc('second', at) WHERE entry_id = ANY ('{{{','.join(map(str, wanted))}}}')",
    )
    for who in ("north", "every"):
        seen: list[int] = []
        url, back = reverse("audit") + "?verb=test", []
        while url:
            body = people[who].get(url).content.decode()
            seen += [int(number) for number in re.findall(r'<tr id="a-(\d+)"', body)]
            back = [unescape(href) for href in re.findall(r'rel="prev" href="([^"]+)"', body)]
            url = next((unescape(href) for href in re.findall(r'rel="next" href="([^"]+)"', body)), "")
        assert seen == sorted(wanted, reverse=True), who
        body = people[who].get(back[0]).content.decode()
        assert [int(number) for number in re.findall(r'<tr id="a-(\d+)"', body)] == seen[50:100]


def test_filters_narrow_the_list(people: People, enter: Enter, tenants: tuple[str, str]) -> None:
    item = bytes(range(32))
    first = enter(tenants[0], verb="hold", outcome="refused", item=item)
    second = enter(tenants[1], verb="redrive")
    every = people["every"]
    assert listed(every, "?verb=hold") == [first]
    assert listed(every, "?outcome=refused") == [first]
    assert listed(every, f"?item={item.hex()}") == [first]
    assert second in listed(every, "?actor=command")
    assert listed(every, "?actor=999") == []
    assert listed(every, "?verb=%E2%80%8Bmember_add") == listed(every, "?verb=member_add") != []
    assert listed(every, "?actor=0") == []
    assert listed(every, "?actor=nobody-of-this-name") == []
    assert listed(every, "?actor=eva") == []
    with connections["owner"].cursor() as cursor:
        cursor.execute(
            "SELECT encode(t.tenant_digest, 'hex'), e.at FROM tenant t, audit_entry e WHERE tenant_id = %s AND entry_id = %s",
            [tenants[1], second],
        )
        south, at = cursor.fetchone()
    assert second in listed(every, f"?tenant={south}")
    assert first not in listed(every, f"?tenant={south}")
    assert listed(people["north"], f"?tenant={south}") == []
    assert first not in listed(every, f"?from={at:%Y-%m-%dT%H:%M:%S.%f}")
    assert second in listed(every, f"?from={at:%Y-%m-%dT%H:%M:%S.%f}")
    assert second not in listed(every, f"?to={at:%Y-%m-%dT%H:%M:%S.%f}Z")
    assert first in listed(every, f"?to={at:%Y-%m-%dT%H:%M:%S.%f}%2B00:00")


@pytest.mark.parametrize(
    "query",
    [
        "from=yesterday", "to=2026-13-01", "from=1", "to=%00", "from=2026-12-02&to=2026-12-01", "from=0001-01-01T00:00%2B14:00",
        "verb=two%20words", "outcome=maybe", "tenant=short", "item=op_", "batch=7", "cursor=forged",
        "kind=odd", "people=no", "id=what%3F", "id=%00", "entry=-1x", "request=%C3%A9",
    ],
)  # fmt: skip
def test_a_filter_that_is_not_understood_is_refused_and_never_widened(
    log_of_one: tuple[Database, Client], query: str
) -> None:
    database, auditor = log_of_one
    point_aliases_at(database.name)
    answer = auditor.get(f"{reverse('audit')}?{query}")
    assert answer.status_code == 400
    body = answer.content.decode()
    assert "This filter does not work" in body
    assert '<tr id="a-' not in body


def test_a_refused_time_shows_an_example_that_is_accepted() -> None:
    form = EntryFilterForm(QueryDict("from=01/03/2026"), tenants=())
    with pytest.raises(BadFilter, match=r"“from” is not valid\. Enter a date and time such as 2026-03-01 14:30"):
        form.filters()
    since = EntryFilterForm(QueryDict("from=2026-03-01 14:30"), tenants=()).filters().since
    assert str(since) == "2026-03-01 14:30:00+00:00"


def test_a_cursor_is_of_one_filter_only(people: People, enter: Enter) -> None:
    for _ in range(51):
        enter(None)
    body = people["every"].get(reverse("audit") + "?verb=test").content.decode()
    (onward,) = re.findall(r'rel="next" href="([^"]+)"', body)
    other = unescape(onward).replace("verb=test", "verb=hold")
    assert people["every"].get(other).status_code == 400


def test_a_list_and_an_entry_ask_the_same_number_of_questions_however_long(
    people: People, enter: Enter, tenants: tuple[str, str]
) -> None:
    asked: dict[str, set[tuple[int, int]]] = {}
    for who in ("north", "every"):
        listed(people[who])
    for count in (2, 45):
        for _ in range(count):
            enter(tenants[0])
        for who in ("north", "every"):
            with (
                CaptureQueriesContext(connections["default"]) as pages,
                CaptureQueriesContext(connections["accounts"]) as names,
            ):
                listed(people[who])
            asked.setdefault(who, set()).add((len(pages), len(names)))
    assert all(len(numbers) == 1 for numbers in asked.values()), asked
    assert max(pages for numbers in asked.values() for pages, _ in numbers) <= 19, asked


def test_names_stand_for_numbers_and_commands_say_what_they_claim(
    people: People, tenants: tuple[str, str], superuser: Any
) -> None:
    person = add_person("olaf", tenants[0])
    add_job_type()
    enqueue(tenants[0])
    claim_one()
    done = act(person, "revoke", bytes.fromhex(digest_of(tenants[0])), seen(tenants[0], reason="worker is stuck"))
    assert done.outcome == "applied"
    seals.seal()
    (number,) = listed(people["north"], "?verb=revoke")
    body = people["north"].get(one(number)).content.decode()
    assert "olaf" in body
    assert f"user {person.pk}, then operator in North" in body
    assert "worker is stuck" in body
    assert f'href="{reverse("item", args=[digest_of(tenants[0])])}"' in body
    assert "badge s-claimed" in body
    assert "badge s-queued" in body
    assert "Seal 1" in body
    (added,) = listed(
        people["every"],
        f"?verb=member_add&to=2999-01-01&actor=command&tenant={digest_of_tenant(tenants[0])}&from=2000-01-01",
    )[:1]
    assert "A command by " in people["every"].get(one(added)).content.decode()


def digest_of_tenant(tenant_id: str) -> str:
    with connections["owner"].cursor() as cursor:
        cursor.execute("SELECT encode(tenant_digest, 'hex') FROM tenant WHERE tenant_id = %s", [tenant_id])
        (digest,) = cursor.fetchone()
    return str(digest)


def test_an_entry_says_whether_it_is_sealed_and_that_a_text_was_erased(
    people: People, enter: Enter, superuser: Any
) -> None:
    number = enter(None, why="a secret", proof="seen at noon")
    body = people["every"].get(one(number)).content.decode()
    assert "Not sealed yet" in body
    assert "seen at noon" in body
    assert people["every"].get(reverse("entry-proof", args=[number])).status_code == 409
    seals.seal()
    as_superuser_without_guards(superuser, f"DELETE FROM audit_text WHERE entry_id = {number}")
    body = people["every"].get(one(number)).content.decode()
    assert "The text was erased" in body
    assert "Seal 1" in body
    assert "a secret" not in body


def test_the_seals_are_an_alarm_when_an_entry_waits_too_long(people: People, enter: Enter, superuser: Any) -> None:
    enter(None)
    assert "Check that the keeper or beat runs" not in people["every"].get(reverse("audit")).content.decode()
    as_superuser_without_guards(superuser, "UPDATE audit_entry SET at = at - interval '3 minutes'")
    assert "Check that the keeper or beat runs" in people["every"].get(reverse("audit")).content.decode()
    seals.seal()
    as_superuser_without_guards(superuser, "UPDATE audit_seal SET sealed_at = sealed_at - interval '11 minutes'")
    body = people["every"].get(reverse("audit")).content.decode()
    assert "Check that the keeper or beat runs" not in body
    assert "Set FENCEWATCH_AUDIT_PUBLISH" in body


@pytest.mark.parametrize("text", [*HOSTILE[6:], "x" * 1990])
def test_hostile_words_are_inert_on_the_pages(people: People, enter: Enter, text: str) -> None:
    number = enter(None, why=text, proof=text, subject=json.dumps({"of": text, "was": {text[:50]: text}, "is": None}))
    for url in (reverse("audit"), one(number)):
        body = people["every"].get(url).content.decode()
        assert "<script>alert" not in body
        assert "<img src=x" not in body
        assert text[:40] in unescape(body)


# ---------------------------------------------------------------------------------------------------------------
# Proofs and exports
# ---------------------------------------------------------------------------------------------------------------
@pytest.fixture
def public(tmp_path: Path) -> Iterator[str]:
    """Configure a key and a folder to publish to. Returns the public key's line."""
    (tmp_path / "published").mkdir()
    write_key(tmp_path / "audit.key", make_key("ops.example/audit"))
    with override_settings(AUDIT_PUBLISH=str(tmp_path / "published"), AUDIT_KEY_FILE=str(tmp_path / "audit.key")):
        yield read_key(tmp_path / "audit.key").public.line


def check(path: Path, *options: str) -> tuple[int, str]:
    done = subprocess.run(
        [sys.executable, "-I", str(CHECKER), str(path), *options], capture_output=True, text=True, check=False
    )
    assert done.stderr == ""
    return done.returncode, done.stdout.strip()


@pytest.mark.programs
def test_the_proof_of_an_entry_is_a_download_that_fits(
    people: People, enter: Enter, tenants: tuple[str, str], public: str, tmp_path: Path
) -> None:
    numbers = [enter(tenant) for tenant in (*tenants, tenants[0], None, tenants[0])]
    seals.seal()
    tasks.publish()
    answer = people["north"].get(reverse("entry-proof", args=[numbers[2]]))
    assert "attachment" in answer["Content-Disposition"]
    (tmp_path / "proof.json").write_bytes(answer.content)
    assert check(tmp_path / "proof.json", "--key", public)[0] == 0
    assert people["north"].get(reverse("entry-proof", args=[numbers[1]])).status_code == 404


def export(client: Client, form: str = "jsonl", reason: str = "for the yearly audit", **more: str) -> zipfile.ZipFile:
    answer = client.post(reverse("audit-export"), {"format": form, "reason": reason, **more})
    assert answer.status_code == 200, answer.content.decode()
    assert answer.streaming
    return zipfile.ZipFile(io.BytesIO(b"".join(answer.streaming_content)))


def manifest_of(archive: zipfile.ZipFile) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(archive.read("manifest.json"))
    return found


@pytest.mark.programs
def test_an_export_holds_what_is_sealed_and_its_manifest_fits(
    people: People, enter: Enter, tenants: tuple[str, str], public: str, tmp_path: Path
) -> None:
    wanted = [enter(tenants[0], why=f"reason {n}") for n in range(5)]
    enter(tenants[1])
    seals.seal()
    tasks.publish()
    enter(tenants[0])
    archive = export(people["north"], verb="test")
    lines = [json.loads(line) for line in archive.read("entries.jsonl").splitlines()]
    assert [int(line["entry"]["entry_id"]) for line in lines] == wanted
    manifest = manifest_of(archive)
    assert manifest["rows"] == 5
    assert manifest["filter"] == {"verb": "test"}
    assert manifest["by"]["name"] == "noor"
    assert manifest["newest_seal"] == 1
    assert manifest["tenants"] == [digest_of_tenant(tenants[0])]
    for name in ("entries.jsonl", "seals.jsonl"):
        assert manifest["files"][name]["sha256"] == hashlib.sha256(archive.read(name)).hexdigest()
    assert archive.read("check_audit.py") == CHECKER.read_bytes()
    (tmp_path / "export.zip").write_bytes(archive.fp.getvalue())  # type: ignore[union-attr]
    assert check(tmp_path / "export.zip", "--key", public) == (
        0,
        f"5 entries are as they were sealed\n{ONLY_AN_EXPORT}",
    )


def rezip(archive: zipfile.ZipFile, path: Path, changed: dict[str, bytes]) -> Path:
    with zipfile.ZipFile(path, "w") as made:
        for name in archive.namelist():
            made.writestr(name, changed.get(name, archive.read(name)))
    return path


@pytest.mark.programs
def test_a_tampered_export_does_not_fit(
    people: People, enter: Enter, tenants: tuple[str, str], public: str, tmp_path: Path
) -> None:
    numbers = [enter(tenants[0], why=f"reason {n}") for n in range(5)]
    seals.seal()
    tasks.publish()
    archive = export(people["north"], verb="test")
    entries = archive.read("entries.jsonl")
    altered = entries.replace(b'"outcome": "applied"', b'"outcome": "refused"', 1)
    code, said = check(rezip(archive, tmp_path / "a.zip", {"entries.jsonl": altered}), "--key", public)
    assert (code, said) == (1, "DOES NOT FIT: entries.jsonl is not the file that was exported")
    manifest = manifest_of(archive)
    for changed, told in (
        (altered, f"entry {numbers[0]} is not the one that seal 1 sealed"),
        (entries.replace(b"reason 2", b"reason 7"), f"entry {numbers[2]}: the reason or the evidence"),
        (b"".join(entries.splitlines(keepends=True)[1:]), "the export has 4 entries, its manifest says 5"),
    ):
        manifest["files"]["entries.jsonl"]["sha256"] = hashlib.sha256(changed).hexdigest()
        files = {"entries.jsonl": changed, "manifest.json": json.dumps(manifest).encode()}
        code, said = check(rezip(archive, tmp_path / "b.zip", files), "--key", public)
        assert code == 1
        assert told in said
    other = make_key("ops.example/audit").public.line
    code, said = check(rezip(archive, tmp_path / "c.zip", {}), "--key", other)
    assert (code, "signed by none" in said) == (1, True)


@pytest.mark.programs
def test_an_export_before_anything_was_published_says_so(
    people: People, enter: Enter, public: str, tmp_path: Path
) -> None:
    enter(None)
    seals.seal()
    archive = export(people["every"], verb="test")
    assert manifest_of(archive)["note"] is None
    path = rezip(archive, tmp_path / "a.zip", {})
    assert check(path, "--key", public)[0] == 2
    code, said = check(path, "--without-signature")
    assert (code, "1 of them in seals later than the checkpoint" in said) == (0, True)


@pytest.mark.programs
def test_entries_sealed_after_the_published_checkpoint_are_counted_as_not_covered(
    people: People, enter: Enter, public: str, tmp_path: Path
) -> None:
    for number in range(3):
        enter(None)
        seals.seal()
        if number == 1:
            tasks.publish()
    path = rezip(export(people["every"], verb="test"), tmp_path / "a.zip", {})
    code, said = check(path, "--key", public)
    assert (code, said.splitlines()[0]) == (
        0,
        "3 entries are as they were sealed; 1 of them in seals later than the checkpoint, which no signature covers yet",
    )


def test_hostile_cells_are_inert_in_a_csv_and_whole_in_json(people: People, enter: Enter) -> None:
    for text in HOSTILE:
        enter(None, why=text, proof="e" * 8000)
    seals.seal()
    raw = export(people["every"], "csv", verb="test").read("entries.csv").decode()
    rows = list(csv.DictReader(io.StringIO(raw, newline="")))
    assert [row["reason"] for row in rows] == [f"'{text}" for text in HOSTILE[:12]] + list(HOSTILE[12:])
    assert all(cell.startswith('"') for cell in raw.splitlines()[0].split(","))
    assert not any(re.match(r"[=+\-@\t\r]", cell) for row in rows for cell in row.values())
    lines = export(people["every"], verb="test").read("entries.jsonl").decode().split("\n")[:-1]
    assert [json.loads(line)["text"]["reason"] for line in lines] == list(HOSTILE)


def test_an_export_is_entered_before_its_first_byte_and_at_its_end(
    people: People, enter: Enter, tenants: tuple[str, str], superuser: Any
) -> None:
    for _ in range(3):
        enter(tenants[0])
    seals.seal()
    answer = people["north"].post(reverse("audit-export"), {"format": "csv", "reason": " yearly ", "verb": "test"})
    found = entered(superuser)
    assert [(verb, reason, text) for verb, reason, _, text, *_ in found] == [("export_audit", None, "yearly")]
    assert found[0][2] == {"format": "csv", "filter": {"verb": "test"}, "up_to_seal": 1}
    archive = zipfile.ZipFile(io.BytesIO(b"".join(answer.streaming_content)))
    answer.close()
    begun, ended = entered(superuser)
    sha = hashlib.sha256(archive.read("entries.csv")).hexdigest()
    assert (ended[0], ended[1], ended[2]) == ("end_export", None, {"rows": 3, "sha256": sha})
    assert begun[4:] == ended[4:]
    assert ended[4] is not None
    assert manifest_of(archive)["export"] == str(begun[4])


def entered(superuser: Any) -> list[Any]:
    found: list[Any] = superuser.execute(
        "SELECT verb, outcome_reason, subject, reason, batch, actor, encode(tenant_digest, 'hex') FROM audit_entry"
        " LEFT JOIN audit_text USING (entry_id) WHERE verb ~ 'export' ORDER BY entry_id"
    ).fetchall()
    return found


@pytest.mark.parametrize("pieces", [0, 1, 2])
def test_an_export_that_breaks_off_is_entered_as_such(
    people: People, enter: Enter, superuser: Any, pieces: int
) -> None:
    with connections["owner"].cursor() as cursor:
        cursor.execute(
            "SELECT fencewatch.enter('test', 'applied', why => 'x' || n) FROM generate_series(0, %s) n", [500 * pieces]
        )
    seals.seal()
    answer = people["every"].post(reverse("audit-export"), {"format": "jsonl", "reason": "x", "verb": "test"})
    stream = iter(answer.streaming_content)
    for _ in range(pieces):
        next(stream)
    answer.close()
    begun, ended = entered(superuser)
    assert (ended[0], ended[1], ended[2]["rows"], ended[4]) == ("end_export", "broken_off", 500 * pieces, begun[4])


def test_an_export_reads_in_pieces_and_each_in_a_context_of_its_own(people: People, superuser: Any) -> None:
    with connections["owner"].cursor() as cursor:
        cursor.execute(
            "SELECT fencewatch.enter('test', 'applied', why => (SELECT string_agg(md5(n::text || m), '')"
            " FROM generate_series(1, 40) m)) FROM generate_series(1, 1501) n"
        )
    seals.seal(limit=700)
    while seals.seal(limit=700):
        pass
    answer = people["every"].post(reverse("audit-export"), {"format": "csv", "reason": "x", "verb": "test"})
    with CaptureQueriesContext(connections["default"]) as asked:
        sizes = [len(piece) for piece in answer.streaming_content]
    begins = [query for query in asked.captured_queries if "pg_backend_pid" in query["sql"]]
    assert len(sizes) >= 5
    assert max(sizes) < sum(sizes) / 2
    assert len(begins) == 4 + 1 + 1 + 1  # four pieces, the checkpoint, the seals, the end
    assert not any("FETCH" in query["sql"].upper() for query in asked.captured_queries)
    assert entered(superuser)[1][2]["rows"] == 1501


def test_an_export_ends_when_the_right_is_taken_meanwhile(people: People, superuser: Any) -> None:
    with connections["owner"].cursor() as cursor:
        cursor.execute("SELECT fencewatch.enter('test', 'applied', why => 'x') FROM generate_series(1, 600) n")
    seals.seal()
    answer = people["every"].post(reverse("audit-export"), {"format": "csv", "reason": "x", "verb": "test"})
    stream = iter(answer.streaming_content)
    next(stream)
    next(stream)
    take_right(role="auditor", verb="export_audit", reason="test")
    with pytest.raises(Exception, match="lost the permission"):
        list(stream)
    assert entered(superuser)[1][:2] == ("end_export", "broken_off")


@pytest.mark.parametrize(
    ("sent", "status", "because"),
    [
        ({"format": "csv", "reason": "  "}, 400, "no_reason"),
        ({"format": "csv"}, 400, "no_reason"),
        ({"format": "csv", "reason": "x" * 2001}, 400, "reason_too_long"),
        ({"format": "xml", "reason": "x"}, 400, "not_understood"),
    ],
)
def test_an_export_that_is_refused_is_entered_and_sends_nothing(
    people: People, enter: Enter, superuser: Any, sent: dict[str, str], status: int, because: str
) -> None:
    enter(None)
    seals.seal()
    answer = people["every"].post(reverse("audit-export"), sent)
    assert (answer.status_code, answer.streaming) == (status, False)
    assert "Not done" in answer.content.decode()
    assert [(verb, reason) for verb, reason, *_ in entered(superuser)] == [("export_audit", because)]


def test_a_foreign_tenant_a_missing_right_and_haste_are_refused(
    people: People, enter: Enter, tenants: tuple[str, str], superuser: Any
) -> None:
    assert people["every"].post(reverse("audit-export"), {"format": "csv", "reason": "x"}).status_code == 409
    enter(tenants[1])
    seals.seal()
    sent = {"format": "csv", "reason": "x"}
    foreign = {**sent, "tenant": digest_of_tenant(tenants[1])}
    assert people["north"].post(reverse("audit-export"), foreign).status_code == 403
    assert people["north"].post(reverse("audit-export"), {**sent, "from": "whenever"}).status_code == 400
    statuses = []
    for _ in range(11):
        answer = people["every"].post(reverse("audit-export"), {**sent, "verb": "none"})
        statuses.append(answer.status_code)
        answer.close()
    assert statuses == [200] * 10 + [429]
    take_right(role="auditor", verb="export_audit", reason="test")
    assert people["north"].post(reverse("audit-export"), sent).status_code == 403


def test_exports_that_nobody_reads_leave_the_other_threads_to_the_pages(people: People, enter: Enter) -> None:
    enter(None)
    seals.seal()

    def begin() -> Any:
        return people["every"].post(reverse("audit-export"), {"format": "csv", "reason": "x"})

    unread = [begin() for _ in range(3)]
    assert [answer.status_code for answer in unread] == [200, 200, 503]
    assert "Too many exports are running" in unread.pop().text
    unread.pop().close()
    unread.append(begin())
    assert [answer.status_code for answer in unread] == [200, 200]
    for answer in unread:
        answer.close()


def test_an_export_needs_the_pages_own_token(people: People, tenants: tuple[str, str], enter: Enter) -> None:
    enter(None)
    seals.seal()
    client = Client(enforce_csrf_checks=True)
    client.force_login(add_person("cleo", None, role="auditor"))
    assert client.post(reverse("audit-export"), {"format": "csv", "reason": "x"}).status_code == 403


def test_an_end_is_entered_once_and_by_nobody_else(people: People, enter: Enter, superuser: Any) -> None:
    enter(None)
    seals.seal()
    answer = people["every"].post(reverse("audit-export"), {"format": "csv", "reason": "x"})
    ((*_, batch, actor, _),) = entered(superuser)
    other = add_person("otto", None, role="auditor")
    sql = "SELECT outcome FROM fencewatch.end_export(%s, 5::bigint, '\\x00'::bytea, true)"
    for person, outcome in ((other.pk, "refused"), (actor, "applied"), (actor, "refused")):
        with operator_context(person, writes=True), connections["default"].cursor() as cursor:
            cursor.execute(sql, [batch])
            assert cursor.fetchone() == (outcome,)
    answer.close()
    assert len(entered(superuser)) == 2


def test_an_auditor_of_two_tenants_leaves_an_entry_in_each(
    people: People, enter: Enter, tenants: tuple[str, str], superuser: Any
) -> None:
    both = add_person("bo", *tenants, role="auditor")
    enter(tenants[0])
    seals.seal()
    archive = export(signed_in(both), "csv", verb="test")
    assert manifest_of(archive)["rows"] == 1
    assert {row[6] for row in entered(superuser)} == {None, *map(digest_of_tenant, tenants)}
    assert [(row[0], row[6], row[2]["rows"]) for row in entered(superuser) if "rows" in row[2]] == [
        ("end_export", None, 1)
    ]
    assert len(entered(superuser)) == 5
    add_membership(user_id=both.pk, tenant_id=None, role="auditor", reason="x")
    remove_membership(user_id=both.pk, tenant_id=None, role="auditor", reason="x")


def test_a_reader_who_goes_away_leaves_an_export_that_broke_off(
    start_pages: Callable[..., Pages], tenants: tuple[str, str], superuser: Any
) -> None:
    add_person("eva", None, role="auditor")
    with connections["owner"].cursor() as cursor:  # more than the buffers on the way hold
        cursor.execute(
            "SELECT fencewatch.enter('test', 'applied', why => 'x', proof => (SELECT string_agg(md5(n::text || m), '')"
            " FROM generate_series(1, 240) m)) FROM generate_series(1, 3000) n"
        )
    seals.seal()
    pages = start_pages()
    jar = CookieJar()
    opener = build_opener(HTTPCookieProcessor(jar))

    def send(path: str, **form: str) -> Any:
        token = next((cookie.value or "" for cookie in jar if "csrf" in cookie.name), "")
        return opener.open(pages.url + path, urlencode({"csrfmiddlewaretoken": token, **form}).encode(), timeout=20)

    opener.open(pages.url + "/sign-in/", timeout=20).close()
    send("/sign-in/", username="eva", password=PASSWORD).close()
    answer = send("/audit/export/", format="jsonl", reason="x")
    assert answer.read(1000)[:2] == b"PK"
    answer.close()
    wait_until(lambda: len(entered(superuser)) == 2, what="the end was entered")
    _, ended = entered(superuser)
    assert ended[1] == "broken_off"
    assert ended[2]["rows"] < 3000


def test_a_reason_with_a_character_that_no_database_keeps_is_kept_without_it(
    people: People, enter: Enter, tenants: tuple[str, str], superuser: Any
) -> None:
    enter(tenants[0])
    seals.seal()
    answer = people["every"].post(reverse("audit-export"), {"format": "jsonl", "reason": "a\x00b"})
    assert answer.status_code == 200
    assert b"".join(answer.streaming_content)  # type: ignore[attr-defined]
    kept = superuser.execute(
        "SELECT t.reason FROM audit_entry e JOIN audit_text t USING (entry_id) WHERE e.verb = 'export_audit'"
    ).fetchone()
    assert kept == ("a\ufffdb",)
