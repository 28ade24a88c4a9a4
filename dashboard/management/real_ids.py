"""`fencewatch work find` and `work export-ids`, the two subcommands that handle real ids."""

import os
import sys
from pathlib import Path
from uuid import uuid4

from django.conf import settings
from django.core.management.base import CommandError

from fencewatch.dashboard.management.caller import REFUSED, Caller
from fencewatch.dashboard.pages.work.search import NOT_SEARCHED
from fencewatch.dashboard.people.access import Person
from fencewatch.workitems.audit import id_export
from fencewatch.workitems.audit.id_export import Selection
from fencewatch.workitems.audit.id_files import FORMATS
from fencewatch.workitems.errors import BadIdentifier
from fencewatch.workitems.operations.search import search
from fencewatch.workitems.queries import find, merging
from fencewatch.workitems.text.files import BadText, read_text

MAX_TEXT_BYTES = 16 * 1024


def find_items(caller: Caller) -> find.Found:
    """Search as the dashboard's box does, for the text on standard input, since the process list shows arguments."""
    try:
        text = read_text(sys.stdin.buffer, most_bytes=MAX_TEXT_BYTES).removesuffix("\n").removesuffix("\r")
    except BadText as error:
        raise CommandError(f"the input {error}") from None
    wanted = find.read(text)

    def by_id(_: Person) -> find.Found | str:
        answer = search(text, key=settings.CONTEXT_KEY or b"")
        return find.listed(answer.digests, more=answer.more) if answer.outcome == "applied" else answer.because or ""

    begins = merging.findings(list(caller.query_each(lambda person: find.named_by(person.scope, wanted)).values()))
    if wanted and begins.rows and (wanted.full or wanted.has_prefix):
        return begins
    try:
        answers = list(caller.query_each(by_id, writes=True, only_searches=True).values())
    except BadIdentifier as error:
        raise CommandError(f"this is not a digest or an operation id: {error}") from None
    for because in (one for one in answers if isinstance(one, str)):
        raise CommandError(NOT_SEARCHED[because][1], returncode=REFUSED)
    named = merging.findings([one for one in answers if isinstance(one, find.Found)])
    return named if named.rows else begins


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
            rows = id_export.export(
                selection,
                reason=reason,
                token=uuid4(),
                each=lambda step: caller.query_each(lambda person: step(person.scope), writes=True).values(),
                shard_count=caller.shard_count,
            )
            file.write(file_format.write(rows))
    except BaseException as error:
        path.unlink()
        if isinstance(error, id_export.ExportRefused):
            raise CommandError(str(error), returncode=REFUSED) from None
        raise
    return len(rows)
