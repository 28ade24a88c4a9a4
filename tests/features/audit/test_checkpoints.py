"""Signed checkpoints are published outside the database. They show if the log was cut or rewritten."""

import re
from io import StringIO
from pathlib import Path
from typing import Any

import boto3
import pytest
from django.core.exceptions import ImproperlyConfigured
from django.core.management import CommandError, call_command
from django.test import override_settings

from fencewatch.workitems.conf import environment
from fencewatch.workitems.features.audit import publication, seals, tasks
from fencewatch.workitems.features.audit.checkpoints import check_signatures, numbered, read_published
from fencewatch.workitems.features.audit.publication import Bucket, Folder, Unpublished
from fencewatch.workitems.features.audit.signed_notes import read_notes
from fencewatch.workitems.features.audit.signing_keys import BadKey, make_key, read_key, read_public, write_key
from tests.factories.audit_log import add_entries, as_superuser_without_guards, cut_off_tail, run_command, write_entries
from tests.fixtures.processes import ROOT


# ---------------------------------------------------------------------------------------------------------------
# Keys and notes
# ---------------------------------------------------------------------------------------------------------------
def test_a_key_file_is_readable_only_by_its_owner_and_its_key_is_never_shown(tmp_path: Path, key_file: Path) -> None:
    assert key_file.stat().st_mode & 0o777 == 0o600
    key = read_key(key_file)
    assert key.seed.hex() not in repr(key)
    assert read_public(key.public.line) == key.public
    with pytest.raises(BadKey, match="never overwritten"):
        write_key(key_file, make_key("other"))
    key_file.chmod(0o640)
    with pytest.raises(BadKey, match="open to others"):
        read_key(key_file)
    with pytest.raises(BadKey, match="cannot be read"):
        read_key(tmp_path / "none")


@pytest.mark.parametrize("name", ["", "two words", "a+b", "x" * 101])
def test_a_name_that_would_break_a_note_is_refused(name: str) -> None:
    with pytest.raises(BadKey, match="without spaces"):
        make_key(name)


def test_a_public_line_with_another_name_or_a_changed_letter_is_refused() -> None:
    line = make_key("one").public.line
    for wrong in (line.replace("one", "two"), line[:-3] + "AA=", "one+00000000+xx", "", "one"):
        with pytest.raises(BadKey):
            read_public(wrong)


def test_a_note_has_the_format_of_signed_notes() -> None:
    """The example of https://pkg.go.dev/golang.org/x/mod/sumdb/note, signed by its author's code."""
    public = read_public("PeterNeumann+c74f20a3+ARpc2QcUPDhMQegwxbzhKqiBfsVkmqq/LDE4izWy10TW")
    text = (
        "If you think cryptography is the answer to your problem,\nthen you don't know what your problem is.\n\n"
        "\N{EM DASH} PeterNeumann x08go/ZJkuBS9UG/SffcvIAQxVBtiFupLLr8pAcElZInNIuGUgYN1FFYC2pZSNXgKvqfqdngotpRZb6KE6RyyBwJnAM=\n"
    )
    (note,) = read_notes(text)
    assert note.signed_by(public)
    assert not next(read_notes(text.replace("answer", "question"))).signed_by(public)


def test_one_file_may_hold_notes_and_plain_lines_in_any_order(published_log: None, key_file: Path) -> None:
    newest = numbered()
    assert newest is not None
    note = newest.note(read_key(key_file))
    plain = newest.checkpoint.line
    for text in (f"{plain}\n{note}", f"{note}\n{plain}", f"{note}{plain}\n{note}\n\n{note}"):
        found = read_published([text])
        assert {checkpoint.seal_id for checkpoint in found.checkpoints} == {3}
        assert len(found.plain) == 1
        assert check_signatures(found, [read_key(key_file).public]) == []


# ---------------------------------------------------------------------------------------------------------------
# Publishing
# ---------------------------------------------------------------------------------------------------------------
def test_the_keepers_task_publishes_each_new_seal_once_and_records_it(
    published_log: None, published_folder: Path, superuser: Any
) -> None:
    files = sorted(path.relative_to(published_folder) for path in published_folder.rglob("*") if path.is_file())
    assert [path.name for path in files] == [f"seal-{n:015d}.note" for n in (1, 2, 3)]
    before = [(published_folder / path).stat().st_mtime_ns for path in files]
    tasks.publish()
    assert [(published_folder / path).stat().st_mtime_ns for path in files] == before
    kept = superuser.execute("SELECT seal_id, note FROM audit_publication ORDER BY seal_id").fetchall()
    assert kept == [(n, (published_folder / path).read_text()) for n, path in enumerate(files, start=1)]


def test_a_publication_that_was_not_recorded_is_recorded_by_the_next_run(published_log: None, superuser: Any) -> None:
    as_superuser_without_guards(
        superuser, "ALTER TABLE audit_publication DISABLE TRIGGER ALL", "DELETE FROM audit_publication"
    )
    tasks.publish()
    assert superuser.execute("SELECT seal_id FROM audit_publication").fetchall() == [(3,)]


def test_a_published_file_is_never_changed(published_log: None, published_folder: Path, key_file: Path) -> None:
    newest = numbered()
    assert newest is not None
    folder, name = Folder(published_folder), publication.name_of(newest)
    folder.add(name, newest.note(read_key(key_file)))
    with pytest.raises(Unpublished, match="is published already with another text"):
        folder.add(name, "another\n\n")
    assert not [path for path in published_folder.rglob(".*") if path.is_file()]


def test_a_log_that_was_rewritten_is_not_signed_again(
    published_log: None, published_folder: Path, superuser: Any, caplog: pytest.LogCaptureFixture
) -> None:
    cut_off_tail(superuser)
    tasks.publish()
    assert "seal 3 was published and is not in the log as it was: nothing is signed" in caplog.text
    superuser.execute("UPDATE epoch SET suspended_because = NULL")  # a superuser can undo that too
    as_superuser_without_guards(superuser, "DELETE FROM audit_unsealed", "DELETE FROM audit_entry WHERE entry_id > 4")
    for table in ("audit_entry", "audit_text", "audit_seal", "audit_leaf", "audit_unsealed"):
        superuser.execute(f"ALTER TABLE {table} ENABLE TRIGGER ALL")
    superuser.execute("ALTER TABLE audit_entry ALTER entry_id RESTART WITH 5")
    add_entries(4)
    seals.seal()
    add_entries(2)
    seals.seal()
    tasks.publish()
    assert len(list(published_folder.rglob("seal-*.note"))) == 3


@pytest.mark.parametrize("wrong", ["no key", "open key", "no folder"])
def test_a_failed_publication_is_logged_and_stops_nothing(
    database: Any, tmp_path: Path, key_file: Path, published_folder: Path, wrong: str, caplog: pytest.LogCaptureFixture
) -> None:
    write_entries()
    seals.seal()
    if wrong == "open key":
        key_file.chmod(0o644)
    changed = {"AUDIT_KEY_FILE": str(tmp_path / "none") if wrong == "no key" else str(key_file)}
    changed["AUDIT_PUBLISH"] = str(tmp_path / "gone") if wrong == "no folder" else str(published_folder)
    with override_settings(**changed):
        tasks.publish()
    assert "checkpoint not published: " in caplog.text
    assert read_key.__name__ not in caplog.text
    write_entries()
    assert seals.seal() == 1


def test_a_bucket_stores_each_note_once_and_refuses_to_replace_it(database: Any, key_file: Path) -> None:
    from moto import mock_aws  # slow to import, and most runners need none of it

    with mock_aws():
        client = boto3.client("s3", region_name="us-east-1", aws_access_key_id="x", aws_secret_access_key="x")
        client.create_bucket(Bucket="published")
        bucket = Bucket(bucket="published", prefix="/audit/", client=client)
        key = read_key(key_file)
        assert publication.publish(bucket, key) is None
        for count in (1, 2):
            add_entries(count)
            seals.seal()
            made = publication.publish(bucket, key)
            assert made is not None
            assert made.seal_id == count
        assert publication.publish(bucket, key) is None
        keys = [entry["Key"] for entry in client.list_objects_v2(Bucket="published")["Contents"]]
        assert keys == sorted(keys)
        assert all(re.fullmatch(r"audit/\d{4}-\d\d-\d\d/seal-\d{15}\.note", entry) for entry in keys)
        with pytest.raises(Unpublished, match="is published already with another text"):
            bucket.add(keys[0].removeprefix("audit/"), "another\n\n")
        found = publication.published(bucket)
        assert check_signatures(found, [key.public]) == []
        assert seals.verify(checkpoints=found.checkpoints).is_whole
        with pytest.raises(Unpublished, match="NoSuchBucket"):
            publication.publish(Bucket(bucket="another", prefix="", client=client), key)


def test_a_request_to_the_bucket_is_never_repeated() -> None:
    client = Bucket(bucket="b-b", prefix="")._client
    assert client.meta.config.retries["total_max_attempts"] == 1


# ---------------------------------------------------------------------------------------------------------------
# Checking the log against published checkpoints
# ---------------------------------------------------------------------------------------------------------------
def test_verify_compares_the_log_with_published_notes_and_trusted_keys(
    published_log: None, published_folder: Path, keys: str
) -> None:
    output = run_command("verify", "--published", str(published_folder), "--keys", keys)
    assert "8 entries in 3 seals: unchanged" in output
    assert "3 published seals match" in output
    assert "3 signed with trusted keys" in output
    assert "signatures not checked" in run_command("verify", "--published", str(published_folder))


@pytest.mark.parametrize(("deleted", "says"), [("123", "has no seal"), ("2", "lacks seal 2"), ("23", "the newest")])
def test_verify_fails_if_published_notes_are_missing(
    deleted: str, says: str, published_log: None, published_folder: Path
) -> None:
    for note in list(published_folder.rglob(f"seal-*[{deleted}].note")):
        note.unlink()
    with pytest.raises(CommandError, match=says):
        run_command("verify", "--published", f"{published_folder}/")


def test_verify_says_what_a_partial_copy_leaves_out(published_log: None, published_folder: Path) -> None:
    for note in list(published_folder.rglob("seal-*[13].note")):
        note.unlink()
    with override_settings(AUDIT_PUBLISH=""):
        call_command("audit", "verify", "--published", str(published_folder), stderr=(err := StringIO()))
    assert "earlier, and not here: seal 1" in err.getvalue()
    assert "compared only up to seal 2" in err.getvalue()


def test_verify_refuses_an_empty_address_and_another_logs_seals(published_log: None, tmp_path: Path) -> None:
    with pytest.raises(CommandError, match="--published is empty"):
        run_command("verify", "--published", "")
    (tmp_path / "other").write_text(f"fencewatch-checkpoint 1 1 1 {'0' * 64}")
    with pytest.raises(CommandError, match="this installation's seals"):
        run_command("verify", "--published", str(tmp_path / "other"))


def test_published_notes_show_that_the_end_of_the_log_was_cut_or_rewritten(
    published_log: None, published_folder: Path, keys: str, superuser: Any, capsys: pytest.CaptureFixture[str]
) -> None:
    cut_off_tail(superuser)
    assert "unchanged" in run_command("verify")
    assert faults_of_log(published_folder, keys) == ["seal 3 was published and is gone: the end of the log was cut"]
    for table in ("audit_entry", "audit_text", "audit_seal", "audit_leaf", "audit_unsealed"):
        superuser.execute(f"ALTER TABLE {table} ENABLE TRIGGER ALL")
    superuser.execute("ALTER TABLE audit_entry ALTER entry_id RESTART WITH 5")
    add_entries(4)
    seals.seal()
    assert "8 entries in 3 seals: unchanged" in run_command("verify")
    assert faults_of_log(published_folder, keys) == ["seal 3 differs from the published one: history was rewritten"]


def test_published_notes_show_a_perfectly_rewritten_log(
    published_log: None, published_folder: Path, keys: str, superuser: Any
) -> None:
    as_superuser_without_guards(
        superuser,
        "UPDATE audit_entry SET outcome = 'refused' WHERE entry_id = 4",
        "UPDATE audit_leaf l SET leaf = fencewatch.entry_leaf(e) FROM audit_entry e WHERE e.entry_id = l.entry_id",
        "UPDATE audit_seal s SET root = fencewatch.merkle_root(ARRAY(SELECT l.leaf FROM audit_leaf l"
        " WHERE l.seal_id = s.seal_id ORDER BY l.place))",
        *(
            "UPDATE audit_seal s SET previous = p.chained, chained = sha256(p.chained || int8send(s.seal_id)"
            " || int8send(s.entries)"
            f" || int8send(s.entries_total) || s.root) FROM audit_seal p WHERE s.seal_id = {number}"
            f" AND p.seal_id = {number - 1}"
            for number in (2, 3)
        ),
    )
    assert "8 entries in 3 seals: unchanged" in run_command("verify")
    assert faults_of_log(published_folder, keys) == [
        "seal 2 differs from the published one: history was rewritten",
        "seal 3 differs from the published one: history was rewritten",
    ]


def test_an_entry_that_was_added_to_a_sealed_batch_is_found(published_log: None, superuser: Any) -> None:
    as_superuser_without_guards(
        superuser,
        "INSERT INTO audit_entry (entry_id, verb, outcome) OVERRIDING SYSTEM VALUE VALUES (99, 'x', 'applied')",
        "INSERT INTO audit_leaf SELECT e.entry_id, 2, 3, fencewatch.entry_leaf(e) FROM audit_entry e"
        " WHERE e.entry_id = 99",
    )
    err = StringIO()
    with pytest.raises(CommandError, match="changed after it was sealed"):
        call_command("audit", "verify", stdout=StringIO(), stderr=err)
    assert err.getvalue() == "the leaves of seal 2 are not the ones that it sealed: 3 of 2\n"


def faults_of_log(published_folder: Path, keys: str) -> list[str]:
    err = StringIO()
    with pytest.raises(CommandError, match="changed after it was sealed"):
        call_command(
            "audit", "verify", "--published", str(published_folder), "--keys", keys, stdout=StringIO(), stderr=err
        )
    return err.getvalue().splitlines()


def test_a_note_with_an_unknown_signature_is_found(published_log: None, published_folder: Path, keys: str) -> None:
    newest = numbered()
    assert newest is not None
    forger = make_key("ops.example/audit")
    (file,) = published_folder.rglob("seal-*3.note")
    file.write_text(newest.note(forger))
    err = StringIO()
    with pytest.raises(CommandError, match="have wrong signatures"):
        call_command(
            "audit", "verify", "--published", str(published_folder), "--keys", keys, stdout=StringIO(), stderr=err
        )
    assert err.getvalue() == "the checkpoint of seal 3 is signed by no key that is trusted\n"


@pytest.mark.parametrize("text", ["entries-total 8", "chained ", "seal 3"])
def test_a_note_that_contradicts_itself_is_refused(
    published_log: None, published_folder: Path, keys: str, text: str
) -> None:
    (file,) = published_folder.rglob("seal-*3.note")
    output = file.read_text()
    file.write_text(
        re.sub(
            rf"^{text}.*$", text[:-1] + "7" if text != "chained " else f"chained {'0' * 64}", output, flags=re.MULTILINE
        )
    )
    with pytest.raises(CommandError, match="contradicts itself"):
        run_command("verify", "--published", str(published_folder), "--keys", keys)


def test_the_first_key_is_enough_to_check_notes_after_key_rotations(
    published_log: None, published_folder: Path, keys: str, key_file: Path
) -> None:
    first = read_key(key_file)
    for _ in range(2):
        run_command("rotate-key")
        for _ in range(2):
            write_entries()
            seals.seal()
            tasks.publish()
    assert read_key(key_file).public != first.public
    assert "7 signed with trusted keys" in run_command("verify", "--published", str(published_folder), "--keys", keys)
    for path in (published_folder / "keys").iterdir():
        path.write_text(path.read_text().replace("time 2", "time 3"))
    with pytest.raises(CommandError, match="have wrong signatures"):
        run_command("verify", "--published", str(published_folder), "--keys", keys)


def test_a_rotated_key_is_not_accepted_for_later_seals(
    published_log: None, published_folder: Path, key_file: Path
) -> None:
    old = read_key(key_file)
    run_command("rotate-key")
    for _ in range(2):
        write_entries()
        seals.seal()
    publication.publish(Folder(published_folder), old)
    (wrong,) = check_signatures(publication.published(Folder(published_folder)), [old.public])
    assert wrong.startswith("the checkpoint of seal 5 is signed by key ")
    assert wrong.endswith("which ended with seal 4")


def test_an_interrupted_key_rotation_is_finished_by_the_next_run(
    published_log: None, key_file: Path, published_folder: Path
) -> None:
    following = key_file.with_name("audit.key.next")
    write_key(following, make_key("ops.example/audit"))
    new = read_key(following)
    publication.hand_over(Folder(published_folder), read_key(key_file), new)
    assert run_command("rotate-key").strip() == new.public.line
    assert read_key(key_file) == new
    assert not following.exists()
    assert len(list((published_folder / "keys").iterdir())) == 1


def test_the_command_makes_a_key_once_and_prints_a_signed_checkpoint(
    database: Any, tmp_path: Path, published_folder: Path, superuser: Any
) -> None:
    with override_settings(AUDIT_KEY_FILE=str(tmp_path / "new.key"), AUDIT_PUBLISH=str(published_folder)):
        public = read_public(run_command("key", "--name", "acme/audit"))
        assert run_command("key").strip() == public.line
        add_entries(2)
        run_command("seal")
        (note,) = read_notes(run_command("checkpoint"))
        assert (note.signed_by(public), note.lines[0]) == (True, "acme/audit")
        assert run_command("publish") == "seal 1 published\n"
        assert run_command("publish") == "nothing new to publish\n"
        assert superuser.execute("SELECT count(*) FROM audit_publication").fetchone() == (1,)


@pytest.mark.parametrize(
    "value", ["s3://", "s3://B", "ftp://x", "published", "/no/such/folder", "s3://bucket/with space"]
)
def test_an_invalid_place_for_checkpoints_stops_the_start(value: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FENCEWATCH_AUDIT_PUBLISH", value)
    with pytest.raises(ImproperlyConfigured, match="FENCEWATCH_AUDIT_PUBLISH must"):
        environment.folder_or_bucket("FENCEWATCH_AUDIT_PUBLISH")


@pytest.mark.parametrize("value", ["", "s3://bucket", "s3://bucket/a/prefix", str(ROOT)])
def test_an_existing_folder_and_a_bucket_are_valid_places(value: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FENCEWATCH_AUDIT_PUBLISH", value)
    assert environment.folder_or_bucket("FENCEWATCH_AUDIT_PUBLISH") == value


@pytest.mark.parametrize("verb", ["key", "publish", "rotate-key"])
def test_a_missing_setting_is_reported_in_one_sentence(verb: str, database: Any) -> None:
    with pytest.raises(CommandError, match=r"^FENCEWATCH_AUDIT_\w+ is missing\. Set it to [^.]+\.$"):
        run_command(verb)
