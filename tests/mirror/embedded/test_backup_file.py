"""The file of `fencewatch backup create`: what it takes in, and what becomes of a damaged one."""

import contextlib
import io
import json
import zipfile
from pathlib import Path
from typing import Any

import pytest
from django.core.management import CommandError, call_command

from fencewatch.dashboard.embedded.backups import archive, creating, durable, passwords, trial
from fencewatch.dashboard.embedded.backups.named_files import JOB_TYPES, NOTICES, PUBLISH, NamedFiles, relocated
from fencewatch.dashboard.people import prompts
from fencewatch.workitems.db.guards.versions import SCHEMA
from fencewatch.workitems.features.project import environment_file, urls
from fencewatch.workitems.features.project.environment_lines import variables_of
from fencewatch.workitems.features.setup.setup_steps import ATTACHED

MEMBERS = {"database.sql": b"SELECT 1;\n", "fencewatch.env": b"FENCEWATCH_URL=x\n", "files/profile.toml": b"a = 1\n"}


def packed(**changes: Any) -> bytes:
    """Return a backup in format 1. It is built without the product's code, because every later release must read it."""
    manifest = {"format": 1, "release": "1", "schema_version": 25, "installation": "i", "made_at": "then"}
    manifest |= {"epoch": 1, "newest_entry": 7}
    manifest |= {"role_prefix": "fencewatch", "files": ["profile.toml"], "places": {}, "notes": []}
    with zipfile.ZipFile(file := io.BytesIO(), "w", zipfile.ZIP_DEFLATED) as made:
        for name, content in {"fencewatch-backup.json": json.dumps(manifest | changes).encode(), **MEMBERS}.items():
            made.writestr(zipfile.ZipInfo(name), content, zipfile.ZIP_DEFLATED)
    return file.getvalue()


def members(content: bytes) -> dict[str, bytes] | None:
    with contextlib.suppress(archive.BadBackup), archive.opened(io.BytesIO(content), name=Path("b")) as (opened, _):
        return {name: opened.read(name) for name in MEMBERS}
    return None


def test_a_truncated_or_corrupted_backup_never_yields_wrong_content() -> None:
    whole = packed()
    assert members(whole) == MEMBERS
    for at, byte in enumerate(whole):
        assert members(whole[:at]) is None
        for bit in range(8):
            assert members(whole[:at] + bytes([byte ^ 1 << bit]) + whole[at + 1 :]) in (None, MEMBERS)


REFUSED = {
    "cut off or damaged": packed()[:-30],
    "a newer release": packed(format=2),
    "with a newer one": packed(schema_version=SCHEMA + 1),
    "is not valid": packed(files=["../profile.toml"]),
    "profile.toml differs": packed(),
    "tar -xzf": b"\x1f\x8b\x08",
    "needs --admin-url": b"PGDMP",
}


@pytest.mark.parametrize("says", REFUSED)
def test_a_refused_restore_changes_nothing(says: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FENCEWATCH_ENV_FILE", str(tmp_path / "fencewatch.env"))
    before = {tmp_path / "backup": REFUSED[says], tmp_path / "profile.toml": b"mine"}
    for path, content in before.items():
        path.write_bytes(content)
    with pytest.raises(CommandError, match=says):
        call_command("backup", "restore", str(tmp_path / "backup"))
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before


def test_a_backup_keeps_a_stored_key_that_an_exported_key_overrides(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("FENCEWATCH_ENV_FILE", str(tmp_path / "fencewatch.env"))
    environment_file.write(stored := {"FENCEWATCH_SECRET_KEY": "stored", "FENCEWATCH_CONTEXT_KEY": "same"})
    variables = stored | {"FENCEWATCH_SECRET_KEY": "stray"}
    assert "The exported FENCEWATCH_SECRET_KEY differs" in " ".join(creating._about_environment(variables))
    text, _ = creating._as_text(variables, [])
    assert variables_of(text) == variables
    assert [line for line in text.splitlines() if line.startswith("# FENCEWATCH")] == ["# FENCEWATCH_SECRET_KEY=stored"]


def test_a_failed_write_leaves_the_former_file_and_two_writers_do_not_mix(tmp_path: Path) -> None:
    with durable.replacing(file := tmp_path / "b[1]") as slow:
        slow.write(b"slow")
        durable.write(file, b"quick")
    with contextlib.suppress(OSError), durable.replacing(file) as failing:
        failing.write(b"half")
        raise OSError
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"slow"]


def test_files_outside_the_folder_are_found_by_the_restored_settings(tmp_path: Path) -> None:
    durable.write(tmp_path / "old/jobs.toml", b'[job_types.a.payloads]\nschema = "../a.json"\ndatabase = "${SHOP}"')
    durable.write(tmp_path / "a.json", b"{}")
    durable.write(tmp_path / "ca.pem", b"CA")
    variables = {ATTACHED: f"postgresql://db/shop?sslrootcert={tmp_path}/ca.pem", JOB_TYPES: "jobs.toml", NOTICES: "no"}
    files = NamedFiles(tmp_path / "old", variables)
    files.add_configuration(profile="procrastinate")
    for name, path in files.paths.items():
        durable.write(tmp_path / "new" / name, path.read_bytes())
        path.unlink()
    moved = relocated(variables, files.places, folder=tmp_path / "new")
    assert (Path(moved[JOB_TYPES]).parent / "../a.json").read_bytes() == b"{}"
    assert Path(urls.parts(moved[ATTACHED])["sslrootcert"]).read_bytes() == b"CA"
    missing, needed = files.notes
    assert NOTICES in missing
    assert "SHOP" in needed


def test_a_backup_leaves_out_a_seal_that_is_newer_than_its_dump(tmp_path: Path) -> None:
    files = NamedFiles(tmp_path, {PUBLISH: str(tmp_path / "seals")})
    names = [f"seals/2027-01-01/seal-{number:015d}.note" for number in (1, 2, 3)]
    for name in names:
        durable.write(tmp_path / name, b"")
    files.add_seals(earlier={tmp_path / names[0]}, newest=2)
    assert list(files.paths) == names[:2]


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://ops:ses%40me@db/shop?sslmode=verify-full&sslpassword=open",
        "postgresql://ops@db/shop?password=ses%40me&sslmode=verify-full&ssl=true&sslpassword=open",
        "host=db user=ops dbname=shop password='ses@me' sslpassword=open sslmode=verify-full",
    ],
)
def test_each_spelling_of_a_password_is_taken_out_of_the_url(url: str) -> None:
    secrets = {"password": "ses@me", "sslpassword": "open"}
    assert passwords.taken_from(url) == ("postgresql://ops@db/shop?sslmode=verify-full", secrets)


def test_a_backup_leaves_out_added_lines_that_have_a_database_password(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("FENCEWATCH_ENV_FILE", str(file := tmp_path / "fencewatch.env"))
    environment_file.write({"FENCEWATCH_URL": "http://ses@me"})
    others = (
        "PGPASSWORD=older",
        "DB_PASS=ses@me",
        "# ops:ses%40me",
        "APP=ecto://app:wider@db/shop",
        "KEY=sk_1",
        "# hi",
    )
    file.write_text(file.read_text() + "\n".join(others))
    variables = environment_file.read() | {"FENCEWATCH_SHOP": "postgresql://lookups:third@db/shop"}
    text, (note,) = creating._as_text(variables, ["ses@me"])
    assert text.splitlines()[1:] == ["FENCEWATCH_URL=http://ses@me", "KEY=sk_1", "# hi"]
    assert note.endswith("FENCEWATCH_SHOP, PGPASSWORD, DB_PASS, a comment, APP.")


def test_a_backup_leaves_out_the_key_of_a_client_certificate(tmp_path: Path) -> None:
    for name, content in {"ca.pem": "CA", "both.pem": "-----BEGIN PRIVATE KEY-----", "key.der": "0"}.items():
        (tmp_path / name).write_text(content)
    files = NamedFiles(tmp_path, {ATTACHED: "postgresql://db/shop?sslrootcert=ca.pem&sslcert=both.pem&sslkey=key.der"})
    files.add_configuration(profile="")
    assert (list(files.paths), len(files.notes)) == (["ca.pem"], 2)


@pytest.mark.parametrize(
    ("administrator", "is_terminal", "given"),
    [
        (None, False, {"password": "exported"}),
        ({"password": "own"}, True, {"password": "exported", "sslpassword": "typed"}),
        ({"user": "admin"}, True, {"password": "typed", "sslpassword": "typed"}),
        ({"user": "admin"}, False, {}),
    ],
)
def test_a_restore_takes_pgpassword_unless_it_is_the_administrators_and_asks_only_at_a_terminal(
    administrator: dict[str, str] | None, is_terminal: bool, given: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PGPASSWORD", "exported")
    monkeypatch.setattr("sys.stdin.isatty", lambda: is_terminal)
    monkeypatch.setattr(prompts, "getpass", lambda prompt: "typed" if "shop on db" in prompt else "")
    names = ["password", "sslpassword"]
    assert passwords.ask_for(names, "postgresql://ops@db/shop", administrator=administrator) == given


def test_a_trial_of_a_backup_publishes_seals_only_into_its_own_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(trial, "port_is_taken", lambda port: False)
    stores = ("s3://seals/ops", "/srv/seals", f"{tmp_path}/seals")
    assert [f"{PUBLISH}= " in trial.command({PUBLISH: one}, folder=tmp_path) for one in stores] == [True, True, False]
