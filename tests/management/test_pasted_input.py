"""Commands take ids, payloads and tokens as people save and paste them."""

import io
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from django.core.management import call_command
from django.core.management.base import CommandError
from django.db import connections

from fencewatch.dashboard.people import tokens
from fencewatch.workitems.management import command_line
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, make_item, row
from tests.factories.people import add_person

PAYLOAD = '{"version": 1, "name": "Zoë"}\r\n'
type Replace = Callable[..., str]


@pytest.fixture
def replace(tenants: tuple[str, str], tmp_path: Path) -> Replace:
    """Runs `work replace` with files that have these bytes, or at these paths, and returns what it says."""
    add_job_type()
    make_item(State.SUCCEEDED, tenants[0], "refund-88")
    digest = make_item(State.QUARANTINED, tenants[0]).op_digest.hex()
    token = tokens.make(user=add_person("pia", tenants[0], role="approver"), label="test", days=1)
    usual = {"payload": PAYLOAD.encode(), "token_file": f"{token}\r\n".encode("utf-16")}

    def run(**files: bytes | str) -> str:
        words = ["replace", f"\u200b{digest.upper()} ", "--fence", str(row(tenants[0])["fence"]), "--reason", "mended"]
        for name, content in (usual | files).items():
            if isinstance(content, bytes):
                (tmp_path / name).write_bytes(content)
            words += [f"--{name.replace('_', '-')}", content if isinstance(content, str) else str(tmp_path / name)]
        out = io.StringIO()
        with suppress(SystemExit):
            call_command("work", *words, stdout=out, stderr=out)
        connections["default"].close()
        return out.getvalue()

    return run


def test_an_id_that_is_in_use_is_refused_however_its_file_was_saved(replace: Replace, superuser: Any) -> None:
    for encoding in ("utf-8-sig", "utf-16", "utf-16-be", "utf-32"):
        assert "is already in use" in replace(operation="refund-88\r\n".encode(encoding))
    assert "U+200B (zero width space), at position 10" in replace(operation="refund-88\u200b".encode())
    assert superuser.execute("SELECT count(*) FROM work_item").fetchone() == (2,)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_an_id_and_a_payload_are_stored_in_plain_utf_8(replace: Replace, superuser: Any, encoding: str) -> None:
    assert "Applied" in replace(operation="\r\nrefund-89 \r\n".encode(encoding), payload=PAYLOAD.encode(encoding))
    stored = superuser.execute("SELECT operation_id, body FROM work_item JOIN payload USING (payload_ref)").fetchall()
    assert stored == [("refund-89", PAYLOAD.encode())]


def test_a_file_with_only_invisible_characters_gives_no_id(replace: Replace, superuser: Any) -> None:
    assert "U+200B (zero width space), at position 1" in replace(operation="\u200b\r\n".encode("utf-16"))
    assert "Applied" in replace(operation="\r\n".encode("utf-16")), "an empty file"
    (made,) = superuser.execute("SELECT operation_id FROM work_item WHERE state = 'queued'").fetchone()
    assert made.startswith("replacement/")


def test_files_without_an_end_are_refused(replace: Replace) -> None:
    assert "A payload is JSON of 1 to 1,048,576 bytes" in replace(payload="/dev/zero")
    with pytest.raises(CommandError, match="the file of --operation is larger than 16 KiB"):
        replace(operation="/dev/zero")
    with pytest.raises(CommandError, match="the token file is larger than 16 KiB"):
        replace(token_file="/dev/zero")


@pytest.mark.parametrize(("name", "fault"), [("\ufeffacme", r"U\+FEFF \(byte order mark\)"), ("acme ", "a space")])
def test_no_tenant_is_added_that_looks_like_another(name: str, fault: str) -> None:
    with pytest.raises(CommandError, match=fault):
        call_command("tenant", "add", name)


def test_an_invisible_character_in_any_argument_is_named(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(command_line, "_run", lambda words: None)
        command_line.main(["fencewatch", "member", "add", "ada\u200e", "viewer", "--reason", "two\nlines"])
    named = "Argument 3 has an invisible character, U+200E (left-to-right mark), at position 4.\n"
    assert capsys.readouterr().err == named
