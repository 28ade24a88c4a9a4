"""The evidence bundle of a review, and what the offline checker finds in it."""

import json
import random
import re
import shutil
import zipfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from django.db import connections
from django.test import override_settings
from django.urls import reverse

from fencewatch.workitems.audit import check_audit
from fencewatch.workitems.audit.check_audit import CHECKER, RECEIPT
from fencewatch.workitems.features.audit import seals, tasks
from fencewatch.workitems.features.audit.kinds import KIND_OF, KINDS
from fencewatch.workitems.features.audit.signing_keys import make_key, read_key, write_key
from tests.factories.audit_log import notes_in, run_checker, seal_and_publish, verdict_of
from tests.factories.forgeries import Forgery
from tests.factories.people import add_person, signed_in
from tests.factories.reviews import NORTH, SOUTH, download, mark, past_entry, past_month, sign_off, sign_off_form
from tests.fixtures.cluster import Cluster

type Lines = list[dict[str, Any]]


@dataclass
class Bundles:
    folder: Path
    key: str

    def check(self, path: Path) -> str:
        return check_audit.check_file(str(path), [check_audit.read_key(self.key)])

    def verdict(self, path: Path | str) -> tuple[int, str]:
        return verdict_of(path if isinstance(path, Path) else self.folder / f"{path}.zip", "--key", self.key)

    def unpacked(self, name: str, to: Path) -> Path:
        shutil.unpack_archive(self.folder / f"{name}.zip", to)
        return to

    def opened(self, name: str) -> Forgery:
        return Forgery(self.folder / f"{name}.zip")


@pytest.fixture(scope="module")
def bundles(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Bundles:
    """Bundles of one month, at each step of its review, by auditors of all tenants, of one and of two."""
    folder, key = tmp_path_factory.mktemp("bundles"), make_key("ops.example/audit")
    write_key(folder / "key", key)
    (folder / "published").mkdir()
    publishing = override_settings(AUDIT_PUBLISH=str(folder / "published"), AUDIT_KEY_FILE=str(folder / "key"))
    with cluster.database(), publishing:
        made = past_month()
        for verb, day in (("double_effect", 11), ("close_double", 12)):
            past_entry(SOUTH, verb, at=f"2025-02-{day}T00:00Z", item=bytes(32))
        every, north, both = (
            signed_in(add_person(*who, role="auditor"))
            for who in (("eva", None), ("noor", NORTH), ("bo", NORTH, SOUTH))
        )
        seals.seal()
        download(every, folder / "unpublished.zip")
        seal_and_publish()
        download(every, folder / "unsigned.zip")
        mark(north, made["reveal"], mark="follow_up", note="<i>ask</i> Zoë")
        mark(every, made["south"], note="southern note")
        sign_off(north)
        download(north, folder / "north.zip")
        download(every, folder / "signed by a tenant.zip")
        download(both, folder / "half signed.zip")
        sign_off(every, "2025-Q1")
        download(every, folder / "unsealed.zip", keeper=False)
        download(every, folder / "every.zip")
        download(north, folder / "north quarter.zip", "2025-Q1")
        sign_off(both, "2025-02", sign_off_form(both, "2025-02") | {"note": "southern conclusion"})
        download(both, folder / "both.zip", "2025-02")
        mark(every, made["refusal"], made["south"], mark="follow_up", note="southern afterthought")
        download(every, folder / "quarter.zip", "2025-Q1")
        download(north, folder / "north by months.zip", "2025-Q1")
        download(north, folder / "empty.zip", "2024-01")
        download(north, folder / "no keeper.zip", keeper=False)
        seal_and_publish()
        number = Forgery(folder / "no keeper.zip").files[RECEIPT]["entry"]["entry_id"]
        (folder / "proof.json").write_bytes(north.get(reverse("entry-proof", args=[number])).content)
        past_entry(NORTH)
        seals.seal()
        download(north, folder / "late.zip")
    return Bundles(folder, key.public.line)


def forged(forgery: Forgery, name: str, change: Callable[[Lines], Lines]) -> Forgery:
    """Change the lines of a file, and then make the manifest and the summary fit."""
    forgery.files[name] = change(forgery.files[name])
    forgery.redo_summary()
    forgery.redo_manifest()
    return forgery


def with_first(lines: Lines, **fields: str) -> Lines:
    return [lines[0] | {"entry": lines[0]["entry"] | fields}, *lines[1:]]


@pytest.mark.programs
def test_the_script_proves_a_bundle_that_is_downloaded_right_after_signing(bundles: Bundles) -> None:
    code, said = run_checker(bundles.folder / "north.zip", "--key", bundles.key)
    assert (code, said.split()[:2]) == (0, ["PROVED:", "2025-03"])
    assert run_checker(bundles.folder / "north.zip", "--key", make_key("ops.example/audit").public.line)[0] == 1
    assert run_checker(bundles.folder / "north.zip", "--without-signature")[0] == 3


@pytest.mark.parametrize(
    ("name", "code", "says"),
    [
        ("north", 0, "1 of 2 exceptions"),
        ("every", 0, "2 of 4 exceptions"),
        ("quarter", 0, "4 of 7 exceptions"),
        ("both", 0, "3 of 3 exceptions"),
        ("north by months", 0, "North"),
        ("unpublished", 3, "ever published"),
        ("unsigned", 3, "not signed off"),
        ("empty", 3, "not signed off"),
        ("signed by a tenant", 3, "2025-03 for all tenants"),
        ("half signed", 3, "2025-03 for South"),
        ("north quarter", 3, "2025-02 for North"),
        ("unsealed", 3, "no signed seal"),
        ("no keeper", 3, RECEIPT),
        ("late", 3, "after the sign-off"),
    ],
)
def test_the_first_line_is_the_verdict(bundles: Bundles, name: str, code: int, says: str) -> None:
    found, said = bundles.verdict(name)
    first = said.splitlines()[0]
    assert (found, first.partition(":")[0], says in first) == (code, "NOT PROVED" if code else "PROVED", True), said


def test_a_bundle_that_lacks_a_sign_off_says_whose_it_needs(bundles: Bundles) -> None:
    assert "needs a sign-off for all tenants" in bundles.verdict("signed by a tenant")[1]
    assert "own sign-offs, for North" in bundles.verdict("north quarter")[1]
    assert "this bundle needs" not in bundles.verdict("both")[1]


def test_sealing_publishes_at_once_only_what_a_download_may_wait_for(tenants: Any, tmp_path: Path) -> None:
    write_key(tmp_path / "key", make_key("ops.example/audit"))
    made, north = past_month(), signed_in(add_person("noor", NORTH, role="auditor"))
    with override_settings(AUDIT_PUBLISH=str(tmp_path), AUDIT_KEY_FILE=str(tmp_path / "key")):
        tasks.seal()
        assert not notes_in(tmp_path)
        mark(north, made["reveal"])
        tasks.seal()
        past_entry(NORTH)
        tasks.seal()
    assert list(notes_in(tmp_path)) == [5]
    assert (
        f"<code>ops.example/audit+{read_key(tmp_path / 'key').public.mark.hex()}"
        in north.get(reverse("review", args=["2025-03"])).text
    )


def test_a_receipt_that_was_signed_too_late_can_be_added(bundles: Bundles, tmp_path: Path) -> None:
    for name, code in (("no keeper", 0), ("north", 1)):
        shutil.copy(bundles.folder / "proof.json", bundles.unpacked(name, tmp_path / name) / RECEIPT)
        assert bundles.verdict(tmp_path / name)[0] == code


def test_the_summary_counts_unmarked_exceptions_then_and_now_and_a_double_effect_once(bundles: Bundles) -> None:
    quarter = bundles.opened("quarter")
    summary, said = "".join(quarter.files["summary.html"]), bundles.verdict("quarter")[1]
    stored = [json.loads(line["entry"]["subject"]) for line in quarter.files["review.jsonl"]]
    then = [f"{facts['unmarked']} of {facts['exceptions']}" for facts in stored if "by_month" in facts]
    assert then[:2] == ["1 of 2", "5 of 7"]
    assert re.findall(r"then: (\d+ of \d+)", summary) == re.findall(r"then: (\d+ of \d+)", said) == then
    assert "Not marked: 4 of 7" in summary
    assert "<tr><td>1</td><td>3</td><td>0</td><td>0</td><td>1</td><td>1</td></tr>" in summary


def test_the_bundle_of_one_tenant_has_nothing_of_another(bundles: Bundles, tmp_path: Path) -> None:
    folder = bundles.unpacked("north by months", tmp_path)
    (south,) = (digest for digest, label in bundles.opened("both").manifest["labels"].items() if label == "South")
    everything = "".join(file.read_text() for file in folder.iterdir())
    assert not [word for word in ("southern", "South", SOUTH, NORTH, south) if word in everything]
    summary = (folder / "summary.html").read_text()
    assert "<tr><td>1</td><td>2</td><td>0</td><td>0</td><td>0</td><td>0</td></tr>" in summary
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
        ("quarter", "review.jsonl", lambda lines: lines[:-1], "changed after its download"),
        ("north", "entries.jsonl", lambda lines: [line | {"text": None} for line in lines], "after its download"),
        ("north", "rights.csv", lambda lines: lines[:-1], "changed after its download"),
        ("north", "review.jsonl", lambda lines: [lines[0], *with_first(lines[1:], actor="7")], "is not the one"),
    ],
)
def test_a_forgery_is_found_although_manifest_and_summary_fit(
    bundles: Bundles, tmp_path: Path, name: str, file: str, change: Callable[[Lines], Lines], says: str
) -> None:
    with pytest.raises(check_audit.Wrong, match=says):
        bundles.check(forged(bundles.opened(name), file, change).save(tmp_path / "forged.zip"))


def test_a_sealed_entry_of_another_period_or_tenant_cannot_be_added(bundles: Bundles, tmp_path: Path) -> None:
    others = bundles.opened("quarter").files["entries.jsonl"]
    for other, says in ((others[2], "is not of 2025-03"), (others[-1], "is of another tenant")):
        forgery = forged(bundles.opened("north"), "entries.jsonl", lambda lines: [*lines, other])  # noqa: B023
        with pytest.raises(check_audit.Wrong, match=says):
            bundles.check(forgery.save(tmp_path / "forged.zip"))


def test_a_sign_off_of_another_chain_is_found(bundles: Bundles, tmp_path: Path) -> None:
    def rebind(lines: Lines) -> Lines:
        subject = json.loads(lines[-1]["entry"]["subject"]) | {"chained": "0" * 64}
        return [*lines[:-1], *with_first(lines[-1:], subject=json.dumps(subject))]

    with pytest.raises(check_audit.Wrong, match="was given for another seal"):
        bundles.check(forged(bundles.opened("unsealed"), "review.jsonl", rebind).save(tmp_path / "forged.zip"))


def test_an_altered_summary_is_found(bundles: Bundles, tmp_path: Path) -> None:
    forgery, file = bundles.opened("every"), tmp_path / "forged.zip"
    forgery.files["summary.html"] = [line.replace("<td>2</td>", "<td>0</td>") for line in forgery.files["summary.html"]]
    with pytest.raises(check_audit.Wrong, match="is not the file that was exported"):
        bundles.check(forgery.save(file))
    forgery.redo_manifest()
    with pytest.raises(check_audit.Wrong, match="does not say what the entries say"):
        bundles.check(forgery.save(file))
    forgery.manifest["format"] = "fencewatch-export 1"
    with pytest.raises(check_audit.Unchecked, match="knows no bundle of the format"):
        bundles.check(forgery.save(file))


@pytest.mark.parametrize(("first_format", "code"), [(False, 1), (True, 3)])
def test_a_gutted_bundle_whose_sign_off_has_no_seal_is_not_proved(
    bundles: Bundles, tmp_path: Path, first_format: bool, code: int
) -> None:
    forgery = bundles.opened("north")
    if first_format:
        forgery.pass_as_first_format()
    del forgery.files["entries.jsonl"][1:]
    forgery.redo_counts()
    assert bundles.verdict(forged(forgery, "review.jsonl", list).save(tmp_path / "forged.zip"))[0] == code


def test_a_bundle_that_is_signed_again_is_proved_only_by_that_other_key(bundles: Bundles, tmp_path: Path) -> None:
    forgery, other = bundles.opened("every"), make_key("ops.example/audit")
    del forgery.files["entries.jsonl"][1]
    forgery.redo_seals(other)
    forged(forgery, "review.jsonl", list).redo_receipt(key=other)
    file = forgery.save(tmp_path / "forged.zip")
    assert [verdict_of(file, "--key", key)[0] for key in (other.public.line, bundles.key)] == [0, 1]


def test_a_proof_needs_its_entry_before_the_checkpoint_and_its_whole_reason(bundles: Bundles, tmp_path: Path) -> None:
    forgery, file = bundles.opened("north"), tmp_path / "proof.json"
    line, manifest = forgery.files["entries.jsonl"][0], forgery.manifest
    chain = {"chain": forgery.files["seals.jsonl"], "previous": manifest["previous"], "note": manifest["note"]}
    honest, text = {"format": "fencewatch-proof 1", **line, **chain}, line["text"]
    shortened = text | {"salt": text["salt"] + text["reason"][:3].encode().hex(), "reason": text["reason"][3:]}
    forgery.redo_receipt()
    for proof, code in ((honest, 0), (honest | {"text": shortened}, 1), (forgery.files[RECEIPT], 1)):
        file.write_text(json.dumps(proof))
        assert bundles.verdict(file)[0] == code


def damage(forgery: Forgery, chance: random.Random) -> None:
    """Remove a file, or remove, repeat or alter a part of one, at any depth."""
    holder: Any = forgery.files
    place: Any = chance.choice(sorted(holder))
    while isinstance(holder[place], dict | list) and holder[place] and chance.random() < 0.8:
        holder = holder[place]
        place = chance.choice(sorted(holder) if isinstance(holder, dict) else range(len(holder)))
    value, how = holder[place], chance.choice(("remove", "null", "alter", "alter"))
    is_line_of_text = isinstance(value, str) and isinstance(holder, list)
    if how == "remove" or holder is forgery.files:
        del holder[place]
    elif how == "null" and not is_line_of_text:
        holder[place] = None
    elif isinstance(value, str):
        at = chance.randrange(len(value) + 1)
        holder[place] = value[:at] + chance.choice("0123abc") + value[at + 1 :]
    elif isinstance(value, int):
        holder[place] += chance.choice((-1, 1))
    elif isinstance(holder, list):
        holder.insert(place, json.loads(json.dumps(value)))
    else:
        holder[place] = chance.choice(({}, [], "1", 1))


@pytest.mark.parametrize("name", ["north", "every", "both", "quarter"])
def test_no_change_to_a_bundle_is_proved_whatever_is_redone_without_the_key(
    bundles: Bundles, tmp_path: Path, name: str
) -> None:
    honest, other, codes = bundles.opened(name), make_key("ops.example/audit"), set()
    assert bundles.verdict(honest.save(tmp_path / "bundle.zip"))[0] == 0
    for seed in range(300):
        forgery, chance = bundles.opened(name), random.Random(f"{name} {seed}")
        for _ in range(chance.choice((1, 1, 2, 5))):
            damage(forgery, chance)
        for step, often in (("redo_counts", 0.2), ("pass_as_first_format", 0.3), ("pass_as_export", 0.05)):
            if chance.random() < often:
                forgery.attempt(step)
        key = other if chance.random() < 0.2 else None
        if key and chance.random() < 0.5:
            forgery.attempt("redo_seals", key=key)
        if chance.random() < 0.9:
            forgery.attempt("redo_summary")
        forgery.attempt("redo_manifest")
        if chance.random() < 0.4:
            forgery.attempt("redo_receipt", key=key)
        code, said = bundles.verdict(forgery.save(tmp_path / "bundle.zip"))
        assert code != 0 or forgery.files == honest.files, (seed, said)
        codes.add(code)
    assert codes >= {1, 3}


def test_a_changed_script_is_not_proved_unless_it_is_the_one_that_checks(bundles: Bundles, tmp_path: Path) -> None:
    script = bundles.unpacked("north", tmp_path) / CHECKER
    script.write_text(script.read_text() + "# a later release\n")
    assert bundles.verdict(tmp_path)[0] == 3
    with patch.object(check_audit, "__file__", str(script)):
        assert bundles.verdict(tmp_path)[0] == 0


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


def test_manifest_and_receipt_may_be_saved_again(bundles: Bundles, tmp_path: Path) -> None:
    for file in bundles.unpacked("every", tmp_path).glob("*.json"):
        file.write_text(json.dumps(json.loads(file.read_bytes()), sort_keys=True, indent=4), encoding="utf-16")
    assert bundles.verdict(tmp_path) == bundles.verdict("every")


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
        ("revoke", {"outcome": "undecidable"}, "undecidable"),
        ("reveal", {"outcome": "changed"}, None),
        ("cut_over", {"subject": {"missing": "not_drilled"}}, "overrides"),
        ("cut_over", {"subject": {"of": "mail"}}, None),
        ("approve", {"subject": {"payload": "not read by Fencewatch"}}, "overrides"),
        ("approve", {}, None),
        ("erase", {}, None),
        *((verb, {"subject": {"effective_at": "2027-01-01"}}, "destruction") for verb in check_audit.DESTRUCTIVE),
        ("verdict", {"subject": {"verdict": "happened", "against_system": True}, "second": 2}, "verdicts"),
        ("verdict", {"subject": {"verdict": "happened", "against_system": False}, "second": 2}, None),
        ("verdict", {"subject": {"verdict": "happened"}, "second": 2}, "verdicts"),
        ("verdict", {"subject": {"verdict": "did_not_happen"}, "second": 2}, None),
        ("verdict", {"subject": {"verdict": "happened"}}, None),
    ]
    numbers = [past_entry(None, verb, **more) for verb, more, _ in cases]
    with connections["owner"].cursor() as cursor:
        cursor.execute(
            f"SELECT {KIND_OF}, fencewatch.is_exception(verb, outcome, subject, second_person),"
            " entry_id, verb, outcome, subject::text, second_person FROM audit_entry e"
            " WHERE entry_id = ANY (%s) ORDER BY entry_id",
            [numbers],
        )
        rows = cursor.fetchall()
        cursor.execute("SELECT pg_get_functiondef('fencewatch.is_of_kind'::regproc)")
        (rules,) = cursor.fetchone()
    names = ("entry_id", "verb", "outcome", "subject", "second_person")
    assert [row[:2] for row in rows] == [(kind, kind is not None) for *_, kind in cases]
    assert [check_audit.kind_of(dict(zip(names, row[2:], strict=True))) for row in rows] == [row[0] for row in rows]
    assert {code: kind.label for code, kind in KINDS.items()} == check_audit.KINDS
    in_sql = {verb for verbs in re.findall(r"ARRAY\[(.*?)]", rules) for verb in verbs.split("'")[1::2]}
    assert in_sql - check_audit.OVERRIDES_WITH.keys() == {*check_audit.KIND_OF_VERB, *check_audit.DESTRUCTIVE}
