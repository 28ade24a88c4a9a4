"""Publication of signed checkpoints to an append-only directory or S3 bucket outside the database.

Before signing, the newest published checkpoint is compared with the log, so that a rewritten log is never signed. A
suspended database signs and publishes nothing.
"""

import contextlib
import datetime
import io
import itertools
import os
import re
import secrets
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import urlsplit

from fencewatch.workitems.db.restore import marks, status
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.audit import lost_seals
from fencewatch.workitems.features.audit.checkpoints import Published, Seal, numbered, read_published, rotation
from fencewatch.workitems.features.audit.signing_keys import SigningKey
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.text.files import BadText, read_path, read_text

MAX_NOTE_BYTES = 1 << 20
MAX_FILE_BYTES, MAX_FILE_LINES = 64 << 20, 2_000_000  # a note has 11 lines and about 450 bytes
_OTHERS = "in"  # each shard other than main publishes below in/<name>
_SEAL_NAME = re.compile(r"\d{4}-\d\d-\d\d/seal-\d{15}\.note")


class Unpublished(FencewatchError):
    """A checkpoint could not be published. This blocks no other work, and the keeper retries on its next run."""


class Target(Protocol):
    """A write-once store outside the database for the audit log's signed checkpoints (notes), keyed by name."""

    def add(self, name: str, text: str) -> None:
        """Store a signed checkpoint, idempotently. Raise Unpublished if `name` already holds a different text."""

    def texts(self) -> Iterator[str]:
        """Yield the text of every signed checkpoint and key rotation in the store."""

    def newest_first(self) -> Iterator[str]:
        """Lazily yield the texts of the signed checkpoints, newest first, without the key rotations."""


class Folder:
    """A local directory that stores signed audit checkpoints, one file each, by day. Back it up to another host."""

    def __init__(self, path: Path, below: str = "") -> None:
        self._root, self._path = path, path / below

    def add(self, name: str, text: str) -> None:
        """Store a signed checkpoint atomically, by writing a temporary file and hard-linking it to its name."""
        target = self._path / name
        temporary = target.with_name(f".{secrets.token_hex(8)}")
        try:
            self._root.stat()  # fail if the disk is not mounted
            target.parent.mkdir(parents=True, exist_ok=True)
            with temporary.open("x") as file:
                file.write(text)
                file.flush()
                os.fsync(file.fileno())
            try:
                os.link(temporary, target)
            except FileExistsError:
                _require_same(name, existing=_read_note(target), text=text)
        except OSError as error:
            raise Unpublished(f"the folder cannot be written: {error.strerror}.") from error
        finally:
            with contextlib.suppress(OSError):
                temporary.unlink()

    def texts(self) -> Iterator[str]:
        self._require()
        try:
            for path in sorted(self._path.glob("*/*.note")):
                yield _read_note(path)
        except OSError as error:
            raise Unpublished(f"the folder cannot be read: {error.strerror}.") from error

    def newest_first(self) -> Iterator[str]:
        self._require()
        for day in sorted(self._path.glob("????-??-??"), reverse=True):
            for path in sorted(day.glob("seal-*.note"), reverse=True):
                yield _read_note(path)

    def _require(self) -> None:
        if not self._root.is_dir():
            raise Unpublished("the folder of checkpoints cannot be read: it does not exist.")


class Bucket:
    """An S3 prefix that stores signed audit checkpoints. It uses boto3's credentials and does not retry requests."""

    def __init__(self, *, bucket: str, prefix: str, client: Any = None) -> None:
        import boto3  # only a bucket needs it
        from botocore.config import Config

        self._bucket = bucket
        self._prefix = f"{prefix.strip('/')}/" if prefix.strip("/") else ""
        self._client: Any = client or boto3.session.Session().client(
            "s3",
            config=Config(
                retries={"total_max_attempts": 1, "mode": "standard"}, connect_timeout=3.0, read_timeout=10.0
            ),
        )

    def add(self, name: str, text: str) -> None:
        """Store a signed checkpoint with a conditional PUT, so that an existing object is never overwritten."""
        from botocore.exceptions import ClientError

        with _translate_s3_errors():
            try:
                self._client.put_object(
                    Bucket=self._bucket,
                    Key=self._prefix + name,
                    Body=text.encode(),
                    ContentType="text/plain",
                    IfNoneMatch="*",
                )
            except ClientError as error:
                if error.response.get("Error", {}).get("Code") != "PreconditionFailed":
                    raise
                _require_same(name, existing=self._read(self._prefix + name), text=text)

    def texts(self) -> Iterator[str]:
        with _translate_s3_errors():
            for key in self._keys(self._prefix):
                if key.endswith(".note") and not key.startswith(f"{self._prefix}{_OTHERS}/"):
                    yield self._read(key)

    def newest_first(self) -> Iterator[str]:
        with _translate_s3_errors():
            pages = self._client.get_paginator("list_objects_v2").paginate(
                Bucket=self._bucket, Prefix=self._prefix, Delimiter="/"
            )
            days = [folder["Prefix"] for page in pages for folder in page.get("CommonPrefixes", ())]
            for day in sorted(set(days) - {f"{self._prefix}{_OTHERS}/"}, reverse=True):
                keys = [key for key in self._keys(day) if _SEAL_NAME.fullmatch(key.removeprefix(self._prefix))]
                yield from map(self._read, sorted(keys, reverse=True))

    def _keys(self, prefix: str) -> list[str]:
        pages = self._client.get_paginator("list_objects_v2").paginate(Bucket=self._bucket, Prefix=prefix)
        return [item["Key"] for page in pages for item in page.get("Contents", ())]

    def _read(self, key: str) -> str:
        with _readable(f"the note {key}"):
            body = self._client.get_object(Bucket=self._bucket, Key=key)["Body"]
            with contextlib.closing(body):
                start = body.read(MAX_NOTE_BYTES + 1)
                start += body.read(1)  # boto3 checks the body's length only on a read at its end
            return read_text(io.BytesIO(start), most_bytes=MAX_NOTE_BYTES)


class File:
    """A single file with saved audit checkpoints, which can be verified against but not published to."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def add(self, name: str, text: str) -> None:
        raise Unpublished("a single file can only be read; to publish, name a folder or s3://bucket/prefix.")

    def texts(self) -> Iterator[str]:
        with _readable("the file of checkpoints"):
            text = read_path(self._path, most_bytes=MAX_FILE_BYTES)
        if text.count("\n") > MAX_FILE_LINES:
            raise Unpublished(f"the file of checkpoints has more than {MAX_FILE_LINES:,} lines.")
        yield "\n".join(line.rstrip() for line in text.split("\n"))  # copying from a terminal adds spaces

    def newest_first(self) -> Iterator[str]:
        """Yield nothing. Only publishing calls this method, and checkpoints cannot be published to a single file."""
        return iter(())


def target_at(address: str) -> Target:
    """Open the current shard's checkpoint store at `address`: `s3://bucket/prefix`, a directory or an existing file."""
    below = "" if shards.current_shard() == shards.MAIN else f"{_OTHERS}/{shards.current_shard()}"
    if address.startswith("s3://"):
        parts = urlsplit(address)
        return Bucket(bucket=parts.netloc, prefix=f"{parts.path.rstrip('/')}/{below}")
    path = Path(address)
    return File(path) if path.is_file() else Folder(path, below)


def publish(target: Target, key: SigningKey, *, using: str = "keeper") -> Seal | None:
    """Sign the audit log's newest seal, publish it to `target` and return it. Return None if there is no new seal.

    Raises Unpublished if `target` rejects the seal, the database is suspended, or the log no longer matches the newest
    published seal. Such a mismatch also suspends the database, unless a restore or failover explains it.
    """
    require_not_suspended(using=using)
    newest, earlier = numbered(using=using), newest_seals(target)
    last = next(earlier, None)
    try:
        lost_seals.account_for(itertools.chain([last] if last else [], earlier), using=using)
    except lost_seals.NotInLog as error:
        raise Unpublished(str(error)) from None
    if newest and last and newest.seal_id <= last.seal_id and newest.checkpoint != last.checkpoint:
        return None  # nothing was sealed since a restore, or another keeper published first
    if newest is None:
        return None
    if not newest.is_consistent:
        raise Unpublished(f"seal {newest.seal_id} contradicts itself: nothing is signed.")
    text = newest.note(key)
    if last is None or last.seal_id != newest.seal_id:
        target.add(name_of(newest), text)
    else:
        text = next(target.newest_first(), text)  # an earlier key may have signed it
    kept = fetch_value("SELECT fencewatch.keep_publication(%s, %s)", [newest.seal_id, text], using=using)
    return newest if kept else None


def hand_over(target: Target, old: SigningKey, new: SigningKey, *, using: str = "keeper") -> None:
    """Publish a note that the signing key `new` replaces `old`, unless `target` has one. Raises Unpublished."""
    require_not_suspended(using=using)
    before = published(target)
    if any(change.new == new.public for change in before.rotations):
        return
    newest = numbered(using=using)
    signed = max([newest.seal_id if newest else 0, *(seal.seal_id for seal, _ in before.seals)])  # including lost seals
    at = fetch_value("SELECT clock_timestamp()", using=using)
    # The old key may be signing the next seal right now, so it stays valid for one more seal.
    text = rotation(old=old, new=new, after_seal=signed + 1, at=at)
    target.add(f"keys/{old.public.mark.hex()}-{new.public.mark.hex()}.note", text)


def published(target: Target) -> Published:
    """Parse all checkpoints in a store. Raises Unpublished if it is unreadable, or ValueError for an invalid one."""
    return read_published(target.texts())


def recorded(*, using: str = "owner") -> list[int]:
    """Return the numbers of the seals that this database has published, to whichever store, oldest first."""
    rows = fetch_all("SELECT seal_id FROM fencewatch.audit_publication ORDER BY seal_id", using=using)
    return [seal_id for (seal_id,) in rows]


def name_of(seal: Seal) -> str:
    """Return the file or object name under which a signed seal is published: `<day>/seal-<number>.note`."""
    return f"{seal.sealed_at.astimezone(datetime.UTC):%Y-%m-%d}/seal-{seal.seal_id:015d}.note"


def newest_seals(target: Target) -> Iterator[Seal]:
    """Yield the published seals, newest first. Raises Unpublished."""
    try:
        for text in target.newest_first():
            yield from (seal for seal, _ in read_published([text]).seals[:1])
    except OSError as error:
        raise Unpublished(f"the folder cannot be read: {error.strerror}.") from error
    except ValueError as error:
        raise Unpublished(f"the newest published note is damaged: {error}") from error


def require_not_suspended(*, using: str) -> None:
    """Raise Unpublished if the database is suspended, so that a restored copy cannot sign with production's key."""
    if suspension := marks.check_in(using=using, advance=False, force=True):
        raise Unpublished(f"nothing is signed while the database is suspended. {status.explain(suspension)}")


def _require_same(name: str, *, existing: str, text: str) -> None:
    """Raise Unpublished if a checkpoint already stored as `name` differs from `text` in more than its signatures."""
    if existing.partition("\n\n")[0] != text.partition("\n\n")[0]:
        raise Unpublished(f"{name} is published already with another text: history was rewritten.")


def _read_note(path: Path) -> str:
    with _readable(f"the note {path.name}"):
        return read_path(path, most_bytes=MAX_NOTE_BYTES)


@contextlib.contextmanager
def _readable(name: str) -> Iterator[None]:
    try:
        yield
    except BadText as error:
        raise Unpublished(f"{name} {error}") from None


@contextlib.contextmanager
def _translate_s3_errors() -> Iterator[None]:
    from botocore.exceptions import BotoCoreError, ClientError

    try:
        yield
    except ClientError as error:
        raise Unpublished(f"the bucket refused: {error.response.get('Error', {}).get('Code', 'unknown')}.") from error
    except BotoCoreError as error:
        raise Unpublished(f"the bucket did not answer: {type(error).__name__}.") from error
