"""A proof shows that one entry is in the log, and the checker of the package confirms it without the database."""

import json
import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from django.core.management import CommandError
from django.db import connections

from fencewatch.workitems.features.audit import proofs, seals, tasks
from fencewatch.workitems.features.audit.signed_notes import signed
from fencewatch.workitems.features.audit.signing_keys import make_key
from tests.factories.audit_log import as_superuser_without_guards, run_command, write_entries
from tests.fixtures.processes import ROOT

CHECKER = ROOT / "workitems/audit/check_audit.py"


type Check = Callable[..., tuple[int, str]]


@pytest.fixture
def check(tmp_path: Path, keys: str) -> Check:
    """Run the checker without anything else of this project."""

    def run_checker(document: Any, *options: str) -> tuple[int, str]:
        file = tmp_path / "document.json"
        file.write_text(document if isinstance(document, str) else json.dumps(document))
        done = subprocess.run(
            [sys.executable, "-I", str(CHECKER), str(file), *(options or ("--keys", keys))],
            capture_output=True,
            text=True,
            check=False,
            cwd="/",
        )
        assert done.stderr == ""
        return done.returncode, done.stdout.strip()

    return run_checker


@pytest.mark.programs
@pytest.mark.parametrize("entry_id", [1, 2, 3, 4, 5, 7, 8])
def test_a_proof_can_be_checked_offline(published_log: None, check: Check, entry_id: int) -> None:
    document = json.loads(run_command("prove", str(entry_id)))
    code, output = check(document)
    assert code == 0, output
    assert re.fullmatch(rf"entry {entry_id} is in seal (\d), and so in the checkpoint of seal \1, signed", output)


@pytest.mark.programs
def test_an_entry_can_be_proved_by_a_later_published_seal(database: Any, audit_settings: None, check: Check) -> None:
    for _ in range(4):
        write_entries()
        seals.seal()
    assert check(json.loads(run_command("prove", "2"))) == (
        0,
        "entry 2 is in seal 2, and so in the checkpoint of seal 4, signed",
    )
    tasks.publish()
    document = json.loads(run_command("prove", "2"))
    assert [seal for seal, *_ in document["chain"]] == [2, 3, 4]
    assert check(document)[0] == 0


def change(document: Any, path: str, value: Any) -> None:
    *way, last = path.split("/")
    for step in way:
        document = document[int(step) if isinstance(document, list) else step]
    document[int(last) if isinstance(document, list) else last] = value


@pytest.mark.programs
@pytest.mark.parametrize(
    ("path", "value", "expected"),
    [
        ("entry/outcome", "refused", "entry 6 is not the one that seal 3 sealed"),
        ("entry/actor", "7", "entry 6 is not the one that seal 3 sealed"),
        ("entry/at", "1", "entry 6 is not the one"),
        ("entry/verb", 5, "is no text"),
        ("text/reason", "never", "entry 6: the reason or the evidence is not what was written"),
        ("place", 3, "is not the one"),
        ("place", 9, "outside its batch"),
        ("of", 5, "its batch has 4 entries, not 5"),
        ("path/0", "00" * 32, "is not the one"),
        ("path", [], "too short"),
        ("seal", 2, "seal 2 is not part of the chain"),
        ("chain/0/3", "00" * 32, "entry 6 is not the one"),
        ("chain/0/2", 9, "seal 3 differs from the published one"),
        ("previous", "00" * 32, "seal 3 differs from the published one"),
        ("note", "nonsense", "no checkpoint"),
        ("format", "other", "no proof"),
        ("chain", [], "not part of the chain"),
    ],
)
def test_a_tampered_proof_does_not_fit(published_log: None, check: Check, path: str, value: Any, expected: str) -> None:
    document = json.loads(run_command("prove", "6"))
    change(document, path, value)
    code, output = check(document)
    assert code == 1
    assert expected in output


@pytest.mark.programs
def test_a_proof_with_a_forged_note_does_not_fit(published_log: None, check: Check) -> None:
    document = json.loads(run_command("prove", "6"))
    body = document["note"].partition("\n\n")[0] + "\n"
    forged = document | {"note": signed(body, make_key("ops.example/audit"))}
    assert check(forged) == (1, "DOES NOT FIT: the checkpoint is signed by none of the given keys")
    assert check(forged, "--without-signature")[0] == 0


@pytest.mark.programs
def test_the_checker_needs_only_the_first_key_and_the_rotations(
    published_log: None, check: Check, keys: str, published_folder: Path
) -> None:
    run_command("rotate-key")
    run_command("rotate-key")
    write_entries()
    seals.seal()
    tasks.publish()
    document = json.loads(run_command("prove", "9"))
    assert check(document)[0] == 1
    rotations = [option for path in (published_folder / "keys").iterdir() for option in ("--rotation", str(path))]
    code, output = check(document, "--keys", keys, *rotations)
    assert (code, output.endswith("checkpoint of seal 4, signed")) == (0, True), output
    forged = Path(rotations[1])
    forged.write_text(forged.read_text().replace("after-seal 4", "after-seal 5"))
    assert check(document, "--keys", keys, *rotations)[1].endswith("a rotation of keys is not signed by both keys")


@pytest.mark.programs
def test_the_checker_reports_what_it_cannot_check(published_log: None, check: Check) -> None:
    document = json.loads(run_command("prove", "6"))
    assert check(document, "--key", "nonsense")[0] == 2
    code, output = check(document, "--without-signature")
    assert (code, output.endswith("whose signature was not checked")) == (0, True)
    assert check("{}")[0] == 1
    assert check("[]")[0] == 1
    assert check("not json")[0] == 1


@pytest.mark.programs
def test_the_checker_says_when_it_cannot_check_signatures(published_log: None, tmp_path: Path, keys: str) -> None:
    (tmp_path / "proof.json").write_text(run_command("prove", "6"))
    blocked = (
        "import sys; sys.modules['cryptography'] = None; sys.argv[1:] ="
        f" {[str(tmp_path / 'proof.json'), '--keys', keys]!r}; import runpy; runpy.run_path({str(CHECKER)!r},"
        " run_name='__main__')"
    )
    done = subprocess.run([sys.executable, "-I", "-c", blocked], capture_output=True, text=True, check=False)
    assert done.returncode == 2
    assert "the package cryptography, which checks signatures, is missing" in done.stdout


def test_a_proof_over_too_many_seals_is_refused_with_a_sentence(
    published_log: None, monkeypatch: pytest.MonkeyPatch, superuser: Any
) -> None:
    as_superuser_without_guards(
        superuser,
        "ALTER TABLE audit_publication DISABLE TRIGGER ALL",
        "DELETE FROM audit_publication WHERE seal_id < 3",
    )
    monkeypatch.setattr(proofs, "MAX_SEALS", 2)
    with pytest.raises(CommandError, match="export the entry instead"):
        run_command("prove", "1")
    assert json.loads(run_command("prove", "3"))["chain"]


def test_an_unsealed_entry_has_no_proof(published_log: None) -> None:
    write_entries()
    for number in ("9", "999"):
        with pytest.raises(CommandError, match="is not sealed yet"):
            run_command("prove", number)


@pytest.mark.programs
def test_an_entry_whose_text_was_erased_can_still_be_proved(published_log: None, check: Check, superuser: Any) -> None:
    as_superuser_without_guards(superuser, "DELETE FROM audit_text WHERE entry_id = 6")
    document = json.loads(run_command("prove", "6"))
    assert document["text"] is None
    assert check(document)[0] == 0


def test_the_database_makes_the_proofs_of_rfc_6962_for_any_size_of_batch(database: Any, superuser: Any) -> None:
    from fencewatch.workitems.features.audit.proofs import sealed

    total = 0
    for size in (1, 2, 3, 5, 8, 13):
        with connections["owner"].cursor() as cursor:
            cursor.execute("SELECT fencewatch.enter('test', 'applied', why => 'x') FROM generate_series(1, %s)", [size])
        assert seals.seal() == size
        proved = sealed(list(range(total + 1, total + size + 1)), using="owner")
        total += size
        for line in proved:
            (root,) = superuser.execute("SELECT root FROM audit_seal WHERE seal_id = %s", [line["seal"]]).fetchone()
            assert root_of(line) == bytes(root)


def root_of(line: dict[str, Any]) -> bytes:
    names: dict[str, Any] = {}
    exec(CHECKER.read_text().replace('if __name__ == "__main__":', "if False:"), names)  # noqa: S102 our own script
    found: bytes = names["root_of"](names["leaf_of"](line["entry"]), line["place"], line["of"], line["path"])
    return found
