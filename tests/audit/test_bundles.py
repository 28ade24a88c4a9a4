"""The evidence bundle of a review, and what the offline checker finds in it."""

import hashlib
import json
import shutil
import zipfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from django.db import connections
from django.test import override_settings

from fencewatch.workitems.audit import check_audit, seals
from fencewatch.workitems.audit.kinds import KIND_OF, KINDS
from fencewatch.workitems.audit.signing_keys import make_key, write_key
from tests.factories.audit_log import run_checker, seal_and_publish
from tests.factories.people import add_person, signed_in
from tests.factories.reviews import NORTH, SOUTH, download, mark, past_entry, past_month, sign_off
from tests.fixtures.cluster import Cluster

type Lines = list[dict[str, Any]]


@dataclass
class Bundles:
    folder: Path
    key: str

    def check(self, path: Path) -> str:
        return check_audit.check_file(str(path), [check_audit.read_key(self.key)])

    def unpacked(self, name: str, to: Path) -> Path:
        shutil.unpack_archive(self.folder / f"{name}.zip", to)
        return to


@pytest.fixture(scope="module")
def bundles(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Bundles:
    """Bundles of one month, at each step of its review, by an auditor of all tenants and one of a single tenant."""
    folder, key = tmp_path_factory.mktemp("bundles"), make_key("ops.example/audit")
    write_key(folder / "key", key)
    (folder / "published").mkdir()
    publishing = override_settings(AUDIT_PUBLISH=str(folder / "published"), AUDIT_KEY_FILE=str(folder / "key"))
    with cluster.database(), publishing:
        made = past_month()
        every, north = (signed_in(add_person(*who, role="auditor")) for who in (("eva", None), ("noor", NORTH)))
        download(every, folder / "unpublished.zip")
        seal_and_publish()
        download(every, folder / "unsigned.zip")
        mark(north, made["reveal"], mark="follow_up", note="<i>ask</i> Zoë")
        mark(every, made["south"], note="southern note")
        sign_off(north)
        sign_off(every, "2025-Q1")
        download(every, folder / "unsealed.zip")
        seal_and_publish()
        download(every, folder / "every.zip")
        download(north, folder / "north.zip")
        download(every, folder / "quarter.zip", "2025-Q1")
        download(north, folder / "empty.zip", "2024-01")
        past_entry(NORTH)
        seals.seal()
        download(every, folder / "late.zip")
    return Bundles(folder, key.public.line)


def forge(folder: Path, name: str, change: Callable[[Lines], Lines]) -> None:
    """Change the lines of a file, and then make the manifest and the summary fit."""

    def read(name: str) -> Lines:
        return [json.loads(line) for line in (folder / name).read_bytes().splitlines()]

    (folder / name).write_text("".join(json.dumps(line) + "\n" for line in change(read(name))))
    manifest = json.loads((folder / "manifest.json").read_bytes())
    review = check_audit.Review(manifest["period"], read("review.jsonl"))
    for line in read("entries.jsonl"):
        review.add(line)
    (folder / "summary.html").write_bytes(review.summary(manifest).encode())
    list_again(folder, rows=review.entries)


def list_again(folder: Path, **more: Any) -> None:
    manifest = json.loads((folder / "manifest.json").read_bytes()) | more
    for name, listed in manifest["files"].items():
        listed["sha256"] = hashlib.sha256((folder / name).read_bytes()).hexdigest()
    (folder / "manifest.json").write_text(json.dumps(manifest))


def with_first(lines: Lines, **fields: str) -> Lines:
    return [lines[0] | {"entry": lines[0]["entry"] | fields}, *lines[1:]]


@pytest.mark.programs
def test_the_script_verifies_a_bundle_as_it_is_downloaded(bundles: Bundles) -> None:
    code, said = run_checker(bundles.folder / "every.zip", "--key", bundles.key)
    assert (code, said.splitlines()[0]) == (
        0,
        "2025-03: 5 entries are as they were sealed, and the summary matches them",
    )
    assert run_checker(bundles.folder / "every.zip", "--key", make_key("ops.example/audit").public.line)[0] == 1


@pytest.mark.parametrize(
    ("name", "begins", "says"),
    [
        ("every", "the sign-off of 2025-Q1 by eva", "for all tenants is bound to seal 4"),
        ("every", "no entry is missing", "seals 1 to 3"),
        ("quarter", "2025-Q1: 6 entries", "the summary matches"),
        ("quarter", "the sign-off of 2025-03 by noor", "is bound to seal 4"),
        ("north", "not proved: that these are all entries", "the database's count in the sign-off"),
        ("empty", "not proved: that these are all entries", "some could have been left out"),
        ("unsigned", "not proved: a sign-off", "the bundle has none"),
        ("unsealed", "not proved: the sign-off of 2025-Q1", "it is not sealed yet"),
        ("unsealed", "not proved: 2 of the marks", "not in a signed seal"),
    ],
)
def test_the_checker_says_what_it_proves(bundles: Bundles, name: str, begins: str, says: str) -> None:
    lines = bundles.check(bundles.folder / f"{name}.zip").splitlines()
    assert any(line.startswith(begins) and says in line for line in lines), lines


def test_entries_without_a_signature_are_not_checked(bundles: Bundles) -> None:
    for name, says in (("unpublished", "none was published"), ("late", "1 entries are in seals later")):
        with pytest.raises(check_audit.Unchecked, match=says):
            bundles.check(bundles.folder / f"{name}.zip")
    assert "none was ever published" in check_audit.check_file(str(bundles.folder / "unpublished.zip"), None)


def test_the_bundle_of_one_tenant_has_nothing_of_another(bundles: Bundles, tmp_path: Path) -> None:
    folder = bundles.unpacked("north", tmp_path)
    everything = "".join(file.read_text() for file in folder.iterdir())
    assert not [word for word in ("southern", SOUTH, NORTH) if word in everything]
    summary = (folder / "summary.html").read_text()
    assert "<tr><td>1</td><td>1</td><td>0</td><td>0</td><td>0</td><td>0</td></tr>" in summary
    assert "&lt;i&gt;ask&lt;/i&gt; Zoë" in summary
    assert "&lt;b&gt;ticket 7" in summary


@pytest.mark.parametrize(
    ("name", "file", "change", "says"),
    [
        ("every", "entries.jsonl", lambda lines: with_first(lines, verb="check"), "is not the one that seal"),
        ("north", "entries.jsonl", lambda lines: lines[1:], "covers 3 entries of 2025-03, not 2"),
        ("north", "entries.jsonl", lambda lines: [lines[1], *lines[1:]], "is repeated"),
        ("unsigned", "entries.jsonl", lambda lines: lines[1:], "seal 1 has"),
        ("unsigned", "entries.jsonl", lambda lines: lines[:-1], "seal 3 has"),
        ("unsigned", "entries.jsonl", lambda lines: with_first(lines, entry_id="999")[:1] + lines, "entry 999 is not"),
        ("every", "review.jsonl", lambda lines: lines[1:], "followed 1 marks of 2025-03, not 0"),
        ("every", "review.jsonl", lambda lines: [lines[0] | {"seal": None}, *lines[1:]], "followed 1 marks"),
        ("north", "review.jsonl", lambda lines: [lines[0], *with_first(lines[1:], actor="7")], "is not the one"),
    ],
)
def test_a_forgery_is_found_although_manifest_and_summary_fit(
    bundles: Bundles, tmp_path: Path, name: str, file: str, change: Callable[[Lines], Lines], says: str
) -> None:
    forge(bundles.unpacked(name, tmp_path), file, change)
    with pytest.raises(check_audit.Wrong, match=says):
        bundles.check(tmp_path)


def test_a_sealed_entry_of_another_period_or_tenant_cannot_be_added(bundles: Bundles, tmp_path: Path) -> None:
    others = (bundles.unpacked("quarter", tmp_path / "q") / "entries.jsonl").read_text().splitlines()
    for other, says in ((others[0], "is not of 2025-03"), (others[-1], "is of another tenant")):
        forge(bundles.unpacked("north", tmp_path / "n"), "entries.jsonl", lambda lines: [*lines, json.loads(other)])  # noqa: B023
        with pytest.raises(check_audit.Wrong, match=says):
            bundles.check(tmp_path / "n")


def test_a_sign_off_of_another_chain_is_found(bundles: Bundles, tmp_path: Path) -> None:
    def rebind(lines: Lines) -> Lines:
        subject = json.loads(lines[-1]["entry"]["subject"]) | {"chained": "0" * 64}
        return [*lines[:-1], *with_first(lines[-1:], subject=json.dumps(subject))]

    forge(bundles.unpacked("unsealed", tmp_path), "review.jsonl", rebind)
    with pytest.raises(check_audit.Wrong, match="was given for another seal 4"):
        bundles.check(tmp_path)


def test_an_altered_summary_is_found(bundles: Bundles, tmp_path: Path) -> None:
    summary = bundles.unpacked("every", tmp_path) / "summary.html"
    summary.write_text(summary.read_text().replace("<td>2</td>", "<td>0</td>"))
    with pytest.raises(check_audit.Wrong, match="is not the file that was exported"):
        bundles.check(tmp_path)
    list_again(tmp_path)
    with pytest.raises(check_audit.Wrong, match="does not say what the entries say"):
        bundles.check(tmp_path)
    list_again(tmp_path, format="fencewatch-export 1")
    with pytest.raises(check_audit.Unchecked, match="knows no bundle of the format"):
        bundles.check(tmp_path)


@pytest.mark.parametrize(
    ("top", "clutter"),
    [
        ("", "Thumbs.db"),
        ("Prüfung März/", "__MACOSX/Prüfung März/._manifest.json"),
        ("review/", "review/.DS_Store"),
        ("review\\review\\", "review\\desktop.ini"),
    ],
)
def test_a_bundle_verifies_the_same_when_packed_again(bundles: Bundles, tmp_path: Path, top: str, clutter: str) -> None:
    expected = bundles.check(bundles.folder / "every.zip")
    with zipfile.ZipFile(tmp_path / "again.zip", "w") as archive:
        archive.writestr(clutter, "x")
        for file in bundles.unpacked("every", tmp_path / "outer/inner").iterdir():
            archive.writestr(top + file.name, file.read_bytes())
    assert [bundles.check(tmp_path / name) for name in ("again.zip", "outer", "outer/inner")] == [expected] * 3


def test_broken_bundles_get_the_cause(bundles: Bundles, tmp_path: Path) -> None:
    whole = (bundles.folder / "every.zip").read_bytes()
    (tmp_path / "cut.zip").write_bytes(whole[: len(whole) // 2])
    with zipfile.ZipFile(tmp_path / "nested.zip", "w") as archive:
        archive.writestr("review.zip", whole)
    (bundles.unpacked("every", tmp_path / "less") / "review.jsonl").unlink()
    (bundles.unpacked("every", tmp_path / "more") / "summary (2).html").write_text("All is well.")
    for name, says in {
        "cut.zip": "cut short",
        "nested.zip": "check that ZIP",
        "less": "review.jsonl is missing",
        "more/summary.html": "name its folder",
        ".": "several exports or bundles",
    }.items():
        with pytest.raises((check_audit.Wrong, check_audit.Unchecked), match=says):
            bundles.check(tmp_path / name)
    assert "no part of the bundle: summary (2).html" in bundles.check(tmp_path / "more")


def test_the_checker_and_the_pages_agree_on_the_kinds(database: Any) -> None:
    cases = [
        *((verb, {}, kind) for verb, kind in check_audit.KIND_OF_VERB.items()),
        ("reveal", {"outcome": "refused"}, "refusals"),
        ("reveal", {"outcome": "changed"}, None),
        ("cut_over", {"subject": {"missing": "not_drilled"}}, "overrides"),
        ("cut_over", {"subject": {"of": "mail"}}, None),
        ("approve", {"subject": {"payload": "not read by Fencewatch"}}, "overrides"),
        ("approve", {}, None),
        ("verdict", {"subject": {"verdict": "happened", "against_system": True}, "second": 2}, "verdicts"),
        ("verdict", {"subject": {"verdict": "happened", "against_system": False}, "second": 2}, None),
        ("verdict", {"subject": {"verdict": "happened"}, "second": 2}, "verdicts"),
        ("verdict", {"subject": {"verdict": "did_not_happen"}, "second": 2}, None),
        ("verdict", {"subject": {"verdict": "happened"}}, None),
    ]
    numbers = [past_entry(None, verb, **more) for verb, more, _ in cases]
    with connections["owner"].cursor() as cursor:
        cursor.execute(
            f"SELECT {KIND_OF}, entry_id, verb, outcome, subject::text, second_person FROM audit_entry e"
            " WHERE entry_id = ANY (%s) ORDER BY entry_id",
            [numbers],
        )
        rows = cursor.fetchall()
    names = ("entry_id", "verb", "outcome", "subject", "second_person")
    assert [row[0] for row in rows] == [kind for *_, kind in cases]
    assert [check_audit.kind_of(dict(zip(names, row[1:], strict=True))) for row in rows] == [row[0] for row in rows]
    assert {code: kind.label for code, kind in KINDS.items()} == check_audit.KINDS
    for code, verbs in check_audit.VERBS_OF_KIND.items():
        in_sql = set(KINDS[code].condition.partition(")")[0].split("'")[1::2])
        assert in_sql - {"cut_over", "approve"} == set(verbs.split())
