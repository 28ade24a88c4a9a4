"""`fencewatch work find` and `work export-ids`, the two subcommands that handle real ids."""

import os
import sys
from pathlib import Path
from uuid import uuid4

from django.core.management.base import CommandError

from fencewatch.dashboard.services import items, search
from fencewatch.dashboard.services.caller import Caller
from fencewatch.workitems.errors import BadIdentifier
from fencewatch.workitems.features.audit.id_export import Selection
from fencewatch.workitems.features.audit.id_files import FORMATS
from fencewatch.workitems.text.files import BadText, read_text

MAX_TEXT_BYTES = 16 * 1024


def find_items(caller: Caller) -> search.Findings:
    """Search as the dashboard's box does, for the text on standard input, since the process list shows arguments."""
    try:
        text = read_text(sys.stdin.buffer, most_bytes=MAX_TEXT_BYTES).removesuffix("\n").removesuffix("\r")
    except BadText as error:
        raise CommandError(f"the input {error}") from None
    try:
        return search.by_text(caller, text)
    except BadIdentifier as error:
        raise CommandError(f"this is not a digest or an operation id: {error}") from None


def export_ids(caller: Caller, selection: Selection, *, reason: str, path: Path) -> int:
    """Write an export to a new file that only its owner can read, and return the number of items."""
    file_format = FORMATS.get(path.suffix.removeprefix(".").lower())
    if file_format is None:
        raise CommandError(f"the file's name must end in one of {', '.join(f'.{suffix}' for suffix in FORMATS)}.")
    try:  # before the export, so that a wrong path logs no reveal
        file = open(path, "xb", opener=lambda name, flags: os.open(name, flags, 0o600))  # noqa: SIM115
    except OSError as error:
        raise CommandError(f"{path} cannot be created: {error.strerror}. Choose another name.") from None
    try:
        with file:
            rows = items.export_ids(caller, selection, reason=reason, token=uuid4())
            file.write(file_format.write(rows))
    except BaseException:
        path.unlink()
        raise
    return len(rows)
