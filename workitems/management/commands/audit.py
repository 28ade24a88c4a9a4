"""`fencewatch audit`: checkpoint (seal), publish and verify the audit log, or prove that an entry is in it."""

import json
from argparse import ArgumentParser
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from django.conf import settings
from django.core.management.base import CommandError

from fencewatch.workitems.db.restore import marks, status
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.audit import publication, seals
from fencewatch.workitems.features.audit.checkpoints import Published, check_signatures, numbered
from fencewatch.workitems.features.audit.key_rotation import rotate_key
from fencewatch.workitems.features.audit.proofs import prove
from fencewatch.workitems.features.audit.signing_keys import make_key, read_key, read_trusted, write_key
from fencewatch.workitems.maintenance.per_shard import in_each, served
from fencewatch.workitems.management.terminal import PlainCommand

NOTHING_SEALED = "there is no seal yet. Run `fencewatch audit seal`, or wait some seconds."
LACKING = "Check that it is the right place. If so, find out who deleted seals there, and restore them from a backup."
OF_ANOTHER_LOG = " Not even the oldest published seal matches, so check that these are this installation's seals."


class Command(PlainCommand):
    help = "Seal and publish the audit log (as the keeper), or check it and prove entries (as the owner role)."

    def add_arguments(self, parser: ArgumentParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True)
        verbs.add_parser("seal", help="seal new entries now; the keeper does this every few seconds")
        verbs.add_parser("checkpoint", help="print the newest seal, signed if there is a key, for safekeeping")
        verbs.add_parser("publish", help="publish the newest seal now; the keeper does this every minute")
        key = verbs.add_parser("key", help="create the signing key if there is none, and print its public key")
        key.add_argument("--name", default="fencewatch/audit", help="the name of the log, such as ops.example/audit")
        verbs.add_parser("rotate-key", help="switch to a new signing key, and publish it signed by both keys")
        verify = verbs.add_parser(
            "verify", help="check all hashes; exits with 1 if something was changed or is missing"
        )
        verify.add_argument(
            "--published", metavar="PLACE", help="compare the log with this folder, s3://bucket/prefix or file"
        )
        verify.add_argument("--checkpoints", metavar="FILE", help="the same as --published, for a file")
        verify.add_argument("--keys", type=Path, metavar="FILE", help="file with the trusted public keys, one per line")
        verify.add_argument(
            "--max-lost", type=int, metavar="N", help="exit with 1 if restores lost over N published seals"
        )
        proof = verbs.add_parser("prove", help="print a proof of one entry, for workitems/audit/check_audit.py")
        proof.add_argument("entry_id", type=int)

    def handle(self, *args: Any, **options: Any) -> None:
        verb, kept = options["verb"], options.get("published") or options.get("checkpoints")
        if len(served()) > 1 and (verb in ("checkpoint", "prove") or (kept and Path(kept).is_file())):
            raise CommandError(f"each database has a log of its own. Name one: `fencewatch --in NAME audit {verb} …`.")

        def run() -> None:
            with _as_command_error():
                getattr(self, f"_{verb.replace('-', '_')}")(**options)

        if verb in ("seal", "publish", "verify"):
            in_each(self, run)
        else:
            run()

    def _seal(self, **_: Any) -> None:
        if suspension := marks.check_in(using="keeper", advance=False, force=True):
            raise CommandError(f"nothing is sealed while the database is suspended. {status.explain(suspension)}")
        total = 0
        while sealed := seals.seal():
            total += sealed
        self.stdout.write(f"{total:,} entries sealed")

    def _checkpoint(self, **_: Any) -> None:
        publication.require_not_suspended(using="owner")
        newest = numbered(using="owner")
        if newest is None:
            raise CommandError(NOTHING_SEALED)
        if not settings.AUDIT_KEY_FILE:
            self.stdout.write(newest.checkpoint.line)
        else:
            self.stdout.write(newest.note(read_key(self._key_file)), ending="")

    def _publish(self, **_: Any) -> None:
        made = publication.publish(self._place, read_key(self._key_file))
        self.stdout.write("nothing new to publish" if made is None else f"seal {made.seal_id:,} published")

    def _key(self, *, name: str, **_: Any) -> None:
        if not self._key_file.exists():
            write_key(self._key_file, make_key(name))
        self.stdout.write(read_key(self._key_file).public.line)

    def _rotate_key(self, **_: Any) -> None:
        self.stdout.write(rotate_key(self._key_file, lambda: self._place).public.line)

    def _prove(self, *, entry_id: int, **_: Any) -> None:
        signs = settings.AUDIT_KEY_FILE and not marks.check_in(using="owner", advance=False, force=True)
        document = prove(entry_id, key=read_key(self._key_file) if signs else None)
        if document is None:
            raise CommandError(f"entry {entry_id} does not exist or is not sealed yet.")
        self.stdout.write(json.dumps(document, indent=1, ensure_ascii=False))

    def _verify(
        self, *, published: str | None, checkpoints: str | None, keys: Path | None, max_lost: int | None, **_: Any
    ) -> None:
        if max_lost is not None and (max_lost < 0 or not (published or checkpoints)):
            raise CommandError("--max-lost takes a number from 0, and needs --published.")
        address = published or checkpoints or None
        if address is None and "" in (published, checkpoints):
            raise CommandError("--published is empty. Name a folder, s3://bucket/prefix or a file.")
        if published and checkpoints:
            self.stderr.write("--checkpoints has no effect beside --published")
        if keys and address is None:
            self.stderr.write("--keys has no effect without --published")
        recorded = publication.recorded() if address else []  # read first, since the keeper goes on publishing
        found = Published() if address is None else publication.published(publication.target_at(address))
        trusted = () if keys is None else read_trusted(keys)
        wrong = check_signatures(found, trusted) if keys is not None else []
        seen = seals.verify(checkpoints=found.checkpoints)
        for sentence in (*wrong, *(fault.sentence for fault in seen.faults)):
            self.stderr.write(sentence)
        for restore, lost in seen.restores:
            self.stdout.write("\n".join(restore.sentences(lost)))
        waiting = f"; {seen.unsealed:,} not sealed yet, the oldest for {seen.lag_seconds:.0f} s"
        counted = f"{seen.entries:,} entries in {seen.seals:,} seals{waiting if seen.unsealed else ''}"
        if not seen.is_whole:
            raise CommandError(
                f"the log was changed after it was sealed ({counted}). First, save a copy of the database."
                f"{OF_ANOTHER_LOG if _begins_differently(found) else ''}"
            )
        if wrong:
            raise CommandError("the published seals have wrong signatures. First, save a copy of them.")
        if max_lost is not None and seen.lost > max_lost:
            raise CommandError(f"published seals lost in restores: {seen.lost:,}, more than {max_lost:,}.")
        if address and recorded:
            self._require_complete(address, found, recorded)
        self.stdout.write(f"{counted}: unchanged")
        if not found.checkpoints:
            self.stdout.write("not compared with published seals, so deleted new entries would not be noticed")
            return
        self.stdout.write(f"{seen.checkpoints:,} published seals match{f', {seen.lost:,} LOST' if seen.lost else ''}")
        self.stdout.write(_signed(found, checked=keys is not None))

    def _require_complete(self, address: str, found: Published, recorded: list[int]) -> None:
        """Raise CommandError if published seals are missing at `address`. Only warn where that can be harmless."""
        there = {one.seal_id for one in found.checkpoints}
        if not there:
            raise CommandError(f"this place has no seal, but the database has published {_span(recorded)}. {LACKING}")
        first, last = min(there), max(there)
        newer = [number for number in recorded if number > last]
        if newer and _is_published_to(address):
            raise CommandError(f"this place lacks the newest of the published seals: {_span(newer)}. {LACKING}")
        if not Path(address).is_file():  # a file holds only the checkpoints that somebody chose to save
            if gaps := [number for number in recorded if first < number < last and number not in there]:
                raise CommandError(f"this place has gaps: it lacks {_span(gaps)}. {LACKING}")
            if older := [number for number in recorded if number < first]:
                self.stderr.write(f"published earlier, and not here: {_span(older)}. Later seals cover their entries.")
        if newer:
            self.stderr.write(
                f"published later, and not here: {_span(newer)}. So the log is compared only up to seal {last:,}."
                " Unless this is an older copy, seals were deleted."
            )

    @property
    def _key_file(self) -> Path:
        if not settings.AUDIT_KEY_FILE:
            raise CommandError("FENCEWATCH_AUDIT_KEY_FILE is missing. Set it to the file of the signing key.")
        return Path(settings.AUDIT_KEY_FILE)

    @property
    def _place(self) -> publication.Target:
        if not settings.AUDIT_PUBLISH:
            raise CommandError("FENCEWATCH_AUDIT_PUBLISH is missing. Set it to a folder or s3://bucket/prefix.")
        return publication.target_at(settings.AUDIT_PUBLISH)


def _span(numbers: list[int]) -> str:
    first, last = numbers[0], numbers[-1]
    return f"seal {first:,}" if first == last else f"{len(numbers):,} seals from {first:,} to {last:,}"


def _is_published_to(address: str) -> bool:
    """Return whether `address` is FENCEWATCH_AUDIT_PUBLISH itself, and so no copy that may lag behind."""
    return bool(settings.AUDIT_PUBLISH) and Path(address).resolve() == Path(settings.AUDIT_PUBLISH).resolve()


def _begins_differently(found: Published) -> bool:
    if not found.checkpoints:
        return False
    oldest = found.checkpoints[0]
    ours = numbered(oldest.seal_id, using="owner")
    return ours is None or ours.checkpoint != oldest


def _signed(found: Published, *, checked: bool) -> str:
    bare = f"; {len(found.plain):,} not signed" if found.plain else ""
    if not checked:
        return f"signatures not checked, because --keys is missing{bare}"
    return f"{len(found.seals):,} signed with trusted keys{bare}"


@contextmanager
def _as_command_error() -> Iterator[None]:
    """Turn file, validation and Fencewatch errors into CommandError."""
    try:
        yield
    except OSError as error:
        raise CommandError(f"the file cannot be read: {error.strerror}.") from None
    except (FencewatchError, ValueError) as error:
        raise CommandError(str(error)) from None
