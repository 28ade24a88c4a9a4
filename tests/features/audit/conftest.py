"""The published audit log of these tests, and the keys that sign it."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from django.test import override_settings

from fencewatch.workitems.db.tenancy import take_right
from fencewatch.workitems.features.audit import seals, tasks
from fencewatch.workitems.features.audit.signing_keys import make_key, read_key, write_key
from tests.factories.audit_log import add_entries


@pytest.fixture
def published_folder(tmp_path: Path) -> Path:
    folder = tmp_path / "published"
    folder.mkdir()
    return folder


@pytest.fixture
def key_file(tmp_path: Path) -> Path:
    path = tmp_path / "audit.key"
    write_key(path, make_key("ops.example/audit"))
    return path


@pytest.fixture
def audit_settings(published_folder: Path, key_file: Path) -> Iterator[None]:
    with override_settings(AUDIT_PUBLISH=str(published_folder), AUDIT_KEY_FILE=str(key_file)):
        yield


@pytest.fixture
def published_log(database: Any, audit_settings: None) -> None:
    """Three seals over eight entries, each published."""
    for number, count in enumerate((1, 2, 4)):
        add_entries(count)
        if number == 0:
            take_right(role="viewer", verb="test_verb", reason="again")
        seals.seal()
        tasks.publish()


@pytest.fixture
def keys(key_file: Path, tmp_path: Path) -> str:
    path = tmp_path / "keys"
    path.write_text("# ours\n" + read_key(key_file).public.line + "\n")
    return str(path)
