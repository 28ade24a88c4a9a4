"""The audit log after a restore. Here the end of the log is cut; test_real_restores.py restores real backups."""

import json
import re
import zipfile
from io import StringIO
from pathlib import Path
from typing import Any

import psycopg
import pytest
from django.core.management import CommandError, call_command
from django.test import override_settings
from django.urls import reverse

from fencewatch.workitems.db.restore import status
from fencewatch.workitems.features.audit import lost_seals, proofs, publication, seals, tasks
from fencewatch.workitems.features.audit.restores import REDO
from fencewatch.workitems.features.restores import epochs
from tests.factories.audit_log import (
    as_superuser_without_guards,
    notes_in,
    run_checker,
    run_command,
    seal_and_publish,
    write_entries,
)
from tests.factories.people import add_person, signed_in
from tests.factories.restores import restore, suspend
from tests.fixtures.cluster import Database, signed_in_as

REWRITE_SEAL_2 = (
    "UPDATE audit_entry SET outcome = 'refused' WHERE entry_id = 4",
    "UPDATE audit_leaf l SET leaf = fencewatch.entry_leaf(e) FROM audit_entry e WHERE e.entry_id = l.entry_id",
    (
        "UPDATE audit_seal s SET root = fencewatch.merkle_root(ARRAY(SELECT l.leaf FROM audit_leaf l"
        " WHERE l.seal_id = s.seal_id ORDER BY l.place))"
    ),
    (
        "UPDATE audit_seal SET chained = sha256(previous || int8send(seal_id) || int8send(entries)"
        " || int8send(entries_total) || root)"
    ),
)


@pytest.fixture
def went_back(published_log: None, superuser: Any) -> None:
    """The seals 1 to 5 are published, and the database has 1 and 2."""
    for _ in range(2):
        write_entries()
        seal_and_publish()
    cut_after(superuser, 2)


@pytest.fixture
def restored(went_back: None) -> None:
    restore(reason="the disk of tenant-south broke")
    seal_and_publish()


def cut_after(superuser: Any, seal: int, *, published: int | None = None) -> None:
    as_superuser_without_guards(
        superuser,
        "ALTER TABLE audit_publication DISABLE TRIGGER ALL",
        f"DELETE FROM audit_publication WHERE seal_id > {published or seal}",
        "ALTER TABLE audit_publication ENABLE ALWAYS TRIGGER append_only, ENABLE ALWAYS TRIGGER never_truncated",
        *(
            f"DELETE FROM {table} WHERE entry_id IN (SELECT entry_id FROM audit_leaf WHERE seal_id > {seal})"
            for table in ("audit_text", "audit_entry", "audit_leaf")
        ),
        f"DELETE FROM audit_seal WHERE seal_id > {seal}",
    )


def suspension() -> str | None:
    return status.read(using="owner").suspension


def faults(folder: Path) -> list[str]:
    errors = StringIO()
    with pytest.raises(CommandError, match="changed after it was sealed"):
        call_command("audit", "verify", "--published", str(folder), stdout=StringIO(), stderr=errors)
    return errors.getvalue().splitlines()


def test_a_database_that_lacks_a_published_seal_is_suspended_until_the_restore_is_entered(
    went_back: None, published_folder: Path, keys: str, superuser: Any
) -> None:
    before = notes_in(published_folder)
    write_entries()
    seal_and_publish()  # it uses the number 3 again, before anybody knows
    assert (suspension(), notes_in(published_folder)) == ("published_seal", before)

    _, lines = epochs.start(kind="lossy")
    assert "The audit log records what was published and is lost: seals 3 to 5." in lines
    tasks.publish()  # before the first new seal
    seal_and_publish()
    after = notes_in(published_folder)
    assert (suspension(), sorted(after)) == (None, [1, 2, 3, 4, 5, 6])
    assert before.items() <= after.items()
    assert superuser.execute("SELECT entry_id > 1e6 FROM audit_entry WHERE verb = 'seals_lost'").fetchall() == [(True,)]

    verify = ("verify", "--published", str(published_folder), "--keys", keys)
    output = run_command(*verify, "--max-lost", "3")
    assert re.search(r"epoch 2 began at .*, after a RESTORE: the entries from .* UTC to .* UTC are lost\n", output)
    assert "published and lost: seals 3 to 5, sealed from" in output
    assert "3 published seals match, 3 LOST" in output
    assert "published and lost, says the log: seals 3 to 5" in run_command("verify")
    with pytest.raises(CommandError, match="lost in restores: 3, more than 2"):
        run_command(*verify, "--max-lost", "2")


def test_a_suspended_database_seals_signs_and_publishes_nothing(
    published_log: None, published_folder: Path, key_file: Path, superuser: Any
) -> None:
    write_entries()
    seals.seal()
    before = sorted(published_folder.parent.rglob("*")), key_file.read_text()
    suspend(superuser, "other_database")
    write_entries()
    assert seals.seal() == 0
    tasks.publish()
    for verb in ("seal", "publish", "checkpoint", "rotate-key"):
        with pytest.raises(CommandError, match=r"while the database is suspended\. This is another database"):
            run_command(verb)
    assert json.loads(run_command("prove", "9"))["note"] is None
    assert (sorted(published_folder.parent.rglob("*")), key_file.read_text()) == before


def test_the_publisher_enters_the_lost_seals_if_the_command_could_not_read_them(
    went_back: None, published_folder: Path, keys: str
) -> None:
    with override_settings(AUDIT_PUBLISH=str(published_folder / "not mounted")):
        _, lines = epochs.start(kind="lossy")
    assert any("were not compared with the audit log, since the folder" in line for line in lines)
    run_command("rotate-key")
    for _ in range(2):
        seal_and_publish()
    assert (suspension(), max(notes_in(published_folder))) == (None, 6)
    assert "3 LOST" in run_command("verify", "--published", str(published_folder), "--keys", keys)


@pytest.mark.parametrize("kind", ["proved", "claimed"])
def test_a_missing_seal_contradicts_a_lossless_move(went_back: None, kind: str) -> None:
    with pytest.raises(CommandError, match=r"published \(seals 3 to 5\). Run `fencewatch restored --lost`"):
        restore(kind=kind)
    assert epochs.current().number == 1


def test_a_missing_seal_does_not_suspend_an_epoch_that_began_after_it_was_missed(
    went_back: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    def restore_after_the_finding(statement: str, *values: Any, **options: Any) -> Any:
        found = fetch_value(statement, *values, **options)
        if "why_seal_is_missing" in statement and epochs.current().number == 1:
            epochs.start(kind="lossy")
        return found

    fetch_value = lost_seals.fetch_value
    monkeypatch.setattr(lost_seals, "fetch_value", restore_after_the_finding)
    tasks.publish()
    assert (epochs.current().number, suspension()) == (2, None)


def test_a_cut_after_a_restore_is_named_and_suspends_again(
    restored: None, published_folder: Path, superuser: Any
) -> None:
    write_entries()
    seal_and_publish()
    cut_after(superuser, 6)
    assert faults(published_folder) == ["seal 7 was published and is gone: the end of the log was cut"]
    tasks.publish()
    assert suspension() == "published_seal"


def test_a_log_that_was_rewritten_before_a_restore_is_named_and_not_signed(
    went_back: None, published_folder: Path, superuser: Any
) -> None:
    as_superuser_without_guards(superuser, *REWRITE_SEAL_2)
    _, lines = epochs.start(kind="lossy")
    assert any("was rewritten, which no restore explains: seal 2" in line for line in lines)
    seal_and_publish()
    assert (suspension(), max(notes_in(published_folder))) == (None, 5)
    assert faults(published_folder) == ["seal 2 differs from the published one: history was rewritten"]


def test_the_entries_of_a_restore_cannot_be_changed_later(
    restored: None, published_folder: Path, superuser: Any
) -> None:
    as_superuser_without_guards(
        superuser, "UPDATE audit_entry SET subject = subject || '{\"first_seal\": 5}' WHERE verb = 'seals_lost'"
    )
    assert any("was altered after it was sealed by seal 6" in fault for fault in faults(published_folder))


def test_a_forged_restore_that_understates_the_cut_does_not_hide_it(
    went_back: None, published_folder: Path, superuser: Any
) -> None:
    with override_settings(AUDIT_PUBLISH=""):
        restore(lost_since=superuser.execute("SELECT now()").fetchone()[0])
    superuser.execute("SELECT fencewatch.enter_lost_seals(4, 5, now() + '1 day', now() + '1 day')")
    assert len(faults(published_folder)) == 3  # an entry without a seal explains nothing
    seals.seal()
    assert faults(published_folder) == ["seal 3 was published and is gone: the end of the log was cut"]

    superuser.execute("SELECT fencewatch.enter_lost_seals(3, 3, now() + '1 day', now() + '1 day')")
    seals.seal()
    published = publication.published(publication.Folder(published_folder)).checkpoints
    ((forged, lost),) = seals.verify(checkpoints=published).restores
    assert [checkpoint.seal_id for checkpoint in lost] == [3, 4, 5]
    assert f"seals 3 to 5, sealed from {published[2].sealed_at:%F %T}" in forged.sentences(lost)[2]


def test_the_keeper_cannot_skip_seals_without_a_restore(database: Database) -> None:
    with signed_in_as("keeper", database) as keeper, pytest.raises(psycopg.Error, match="only a lossy restore"):
        keeper.execute("SELECT fencewatch.enter_lost_seals(1, 9, now(), now())")


@pytest.mark.programs
def test_a_proof_leads_across_the_lost_seals_only_with_the_entries_that_explain_them(
    went_back: None, superuser: Any, keys: str, tmp_path: Path
) -> None:
    cut_after(superuser, 2, published=1)  # the backup was made before seal 2 was published
    restore()
    seal_and_publish()
    proof = proofs.prove(4)
    assert proof is not None
    assert [seal for seal, *_ in proof["chain"]] == [2, 6]
    file = tmp_path / "proof.json"

    def check(document: object) -> tuple[int, str]:
        file.write_text(json.dumps(document))
        return run_checker(file, "--keys", keys)

    code, output = check(proof)
    assert (code, "RESTORE: entries from" in output, "published and lost: seals 3 to 5" in output) == (0, True, True)
    assert check(proof | {"restores": []}) == (1, "DOES NOT FIT: seal 6 does not follow from the seal before it")
    lost = proof["restores"][1]["entry"]
    lost["subject"] = lost["subject"].replace('"first_seal": 3', '"first_seal": 5')
    assert check(proof) == (1, f"DOES NOT FIT: entry {lost['entry_id']} is not the one that seal 6 sealed")


@pytest.mark.programs
def test_an_auditor_of_one_tenant_sees_the_restore_on_the_page_and_in_an_export_but_not_its_reason(
    restored: None, keys: str, tmp_path: Path, superuser: Any
) -> None:
    noor = signed_in(add_person("noor", "tenant-north", role="auditor"))
    eva = signed_in(add_person("eva", None, role="auditor"))
    seal_and_publish()
    (number,) = superuser.execute("SELECT entry_id FROM audit_entry WHERE verb = 'restored'").fetchone()
    link = reverse("entry", args=[number])
    of_one, of_all = (client.get(reverse("audit")).content.decode() for client in (noor, eva))
    for body in (of_one, of_all):
        assert "The database was restored, and a period is lost" in body
        assert "Published and lost: seals 3 to 5." in body
        assert f"To be redone for that period: {REDO}" in body
    assert (link in of_one, "broke" in of_one, link in of_all, "broke" in of_all) == (False, False, True, True)
    assert "The database went back to a backup." in eva.get(link).content.decode()

    answer: Any = noor.post(reverse("audit-export"), {"format": "jsonl", "reason": "yearly"})
    file = tmp_path / "export.zip"
    file.write_bytes(b"".join(answer.streaming_content))
    code, output = run_checker(file, "--keys", keys)
    assert (code, "RESTORE: entries from" in output, "published and lost: seals 3 to 5" in output) == (0, True, True)
    with zipfile.ZipFile(file) as archive:
        assert [line["text"] for line in json.loads(archive.read("manifest.json"))["restores"]] == [None, None]


def test_a_lossless_move_is_reported_as_one(published_log: None, published_folder: Path) -> None:
    restore(kind="proved")
    seal_and_publish()
    output = run_command("verify", "--published", str(published_folder), "--max-lost", "0")
    assert "after a move or a restore that is recorded as lossless" in output
    assert "4 published seals match\n" in output
    body = signed_in(add_person("eva", None, role="auditor")).get(reverse("audit")).content.decode()
    assert "The high-water mark proved that no work was lost." in body
