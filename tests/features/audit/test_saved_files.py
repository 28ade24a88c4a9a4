"""Keys, notes, proofs and exports: saved again they give the same result, and beyond a limit they are refused."""

import hashlib
import json
import sys
import zipfile
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from fencewatch.workitems.audit import check_audit
from fencewatch.workitems.features.audit import publication
from fencewatch.workitems.features.audit.checkpoints import rotation
from fencewatch.workitems.features.audit.publication import Unpublished, published, target_at
from fencewatch.workitems.features.audit.signing_keys import BadKey, SigningKey, read_key, read_trusted
from tests.fixtures.processes import ROOT

SAMPLES = ROOT / "tests/upgrades/format_1_samples"
PROOF, TRUSTED = (SAMPLES / "proof.json").read_text(), (SAMPLES / "trusted.txt").read_text()
OLD, NEW = (SigningKey(name="ops.example/audit", seed=bytes([number]) * 32) for number in (1, 2))
ROTATION = rotation(old=OLD, new=NEW, after_seal=3, at=datetime(2026, 3, 1, tzinfo=UTC))
MIB = 1 << 20
type Check = Callable[..., tuple[int, str]]


@pytest.fixture
def check(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Check:
    def run(file: Path, *options: object) -> tuple[int, str]:
        monkeypatch.setattr(sys, "argv", ["check_audit.py", str(file), *map(str, options or ["--without-signature"])])
        return check_audit.main(), capsys.readouterr().out.strip()

    return run


def saved(file: Path, text: str, encoding: str = "utf-8") -> Path:
    file.write_text(text, encoding=encoding, newline="\r\n")
    file.chmod(0o600)
    return file


def export(folder: Path, changed: dict[str, bytes], method: int = zipfile.ZIP_DEFLATED) -> Path:
    """The sample with other or more files, and a manifest that fits them."""
    with zipfile.ZipFile(SAMPLES / "export.zip") as archive:
        files = {name: archive.read(name) for name in archive.namelist()} | changed
    manifest = json.loads(files["manifest.json"])
    for name, listed in manifest["files"].items():
        listed["sha256"] = hashlib.sha256(files[name]).hexdigest()
    with zipfile.ZipFile(folder / "export.zip", "w", method) as archive:
        for name, data in (files | {"manifest.json": json.dumps(manifest).encode()}).items():
            archive.writestr(name, data)
    return folder / "export.zip"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
def test_files_from_windows_give_the_same_result(encoding: str, check: Check, tmp_path: Path) -> None:
    keys = saved(tmp_path / "keys", f"{TRUSTED}  # the next one\n{OLD.public.line} \n", encoding)
    note = saved(tmp_path / "note", ROTATION.replace("\n", " \n"), encoding)
    clean = check(SAMPLES / "proof.json", "--keys", SAMPLES / "trusted.txt")
    assert clean[0] == 0
    assert check(saved(tmp_path / "proof", PROOF, encoding), "--keys", keys, "--rotation", note) == clean
    assert read_trusted(keys)[1:] == (OLD.public,)
    assert read_key(saved(tmp_path / "key", f"{OLD.line}\n", encoding)).public == OLD.public
    (found,) = published(target_at(str(note))).rotations
    assert found.note.signed_by(NEW.public)


def test_fields_count_by_their_names_and_not_by_their_order(check: Check, tmp_path: Path) -> None:
    assert check(saved(tmp_path / "proof", json.dumps(json.loads(PROOF), sort_keys=True)))[0] == 0
    swapped = PROOF.replace('"verb"', '"?"').replace('"outcome"', '"verb"').replace('"?"', '"outcome"')
    assert check(saved(tmp_path / "proof", swapped)) == (1, "DOES NOT FIT: entry 27 is not the one that seal 1 sealed")


@pytest.mark.parametrize(
    ("part", "times", "code", "says"),
    [
        ('{\n "a": secret}', 1, 1, "DOES NOT FIT: the proof is not valid JSON at line 2, column 7"),
        ('["\\"]",', 65, 2, "not checked: the proof is nested deeper than 64 levels"),
        ("[],", 500_001, 2, "not checked: the proof has more than 1,000,000 values"),
    ],
)
def test_a_proof_is_refused_with_the_place_or_the_limit(
    part: str, times: int, code: int, says: str, check: Check, tmp_path: Path
) -> None:
    assert check(saved(tmp_path / "proof", part * times)) == (code, says)


def test_checkpoints_are_refused_at_their_first_fault(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="line 1 is no checkpoint"):
        published(target_at(str(saved(tmp_path / "notes", "junk\n\nof another log\n\n\u2014 a b\n"))))


def test_files_beyond_their_size_are_refused(check: Check, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    large = tmp_path / "2026-03-01/seal-1.note"
    large.parent.mkdir()
    with saved(large, "").open("wb") as file:
        file.truncate(64 * MIB + 1)
    assert check(large) == (2, f"not checked: {large} is larger than 32 MiB")
    assert check(SAMPLES / "proof.json", "--keys", large) == (2, f"not checked: {large} is larger than 1 MiB")
    for read in (read_key, read_trusted):
        with pytest.raises(BadKey, match="larger than 1 MiB"):
            read(large)
    for place, limit in ((tmp_path, "1 MiB"), (large, "64 MiB")):
        with pytest.raises(Unpublished, match=f"larger than {limit}"):
            published(target_at(str(place)))
    monkeypatch.setattr(publication, "MAX_FILE_LINES", 3)
    with pytest.raises(Unpublished, match="more than 3 lines"):
        published(target_at(str(saved(large, ROTATION))))


@pytest.mark.parametrize(
    ("changed", "code", "says"),
    [
        ({"seals.jsonl": b"[1, 2,\n"}, 1, "seals.jsonl is not valid JSON at line 1, column 7"),
        ({"entries.jsonl": b" " * (MIB + 1)}, 2, "line 1 of entries.jsonl is longer than 1 MiB"),
        ({"entries.jsonl": b"[" * 100_000}, 2, "entries.jsonl is nested deeper than 64 levels"),
        ({letter * 60_000: b"" for letter in "abcdefghijklmnopqr"}, 2, "list of files is larger than 1 MiB"),
    ],
)
def test_an_export_is_refused_with_the_place_or_the_limit(
    changed: Any, code: int, says: str, check: Check, tmp_path: Path
) -> None:
    found, words = check(export(tmp_path, changed))
    assert (found, words[-len(says) :]) == (code, says)


def test_only_an_export_that_unpacks_out_of_proportion_is_too_large(
    check: Check, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(check_audit, "MAX_UNPACKED_BYTES", 1)
    assert check(export(tmp_path, {}))[0] == 0
    assert "more than 200 times its size" in check(export(tmp_path, {"more": bytes(8 * MIB)}))[1]
    assert "packed by another method" in check(export(tmp_path, {}, zipfile.ZIP_BZIP2))[1]
    monkeypatch.setattr(check_audit, "MAX_SEALS_BYTES", 1)
    assert check(export(tmp_path, {})) == (2, "not checked: seals.jsonl is larger than 2 GiB")
