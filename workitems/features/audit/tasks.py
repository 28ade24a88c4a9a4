"""The periodic tasks that seal the audit log and publish the newest seal. Skipped or concurrent runs are harmless."""

import logging
from contextlib import suppress
from importlib import import_module
from pathlib import Path

from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.audit import publication, seals
from fencewatch.workitems.features.audit.signing_keys import BadKey, read_key

log = logging.getLogger(__name__)

SEAL_ENTRIES = 5_000
SEAL_ROUNDS = 20


def seal() -> None:
    """Seal waiting audit entries, in at most SEAL_ROUNDS batches. The next run seals the rest.

    Publish at once if the download of a bundle may be waiting for one of the entries.
    """
    try:
        for _ in range(SEAL_ROUNDS):
            if seals.seal(limit=SEAL_ENTRIES) < SEAL_ENTRIES:
                break
        if options.AUDIT_PUBLISH and fetch_value("SELECT fencewatch.is_publication_awaited()", using="keeper"):
            with suppress(ModuleNotFoundError, BadKey):  # this process leaves publishing to a keeper
                check_publishing()
                publish()
    except Exception as error:
        log.error("sealing ended early", exc_info=error)


def check_publishing() -> None:
    """Raise BadKey or ModuleNotFoundError if this process lacks the key or a package with which seals are published."""
    if options.AUDIT_PUBLISH.startswith("s3://"):
        import_module("boto3")
    if not options.AUDIT_KEY_FILE:
        raise BadKey("FENCEWATCH_AUDIT_KEY_FILE is missing.")
    read_key(Path(options.AUDIT_KEY_FILE))


def publish() -> None:
    """Sign the newest seal and publish it outside the database. A failure is logged, and the next run retries."""
    if not options.AUDIT_PUBLISH:
        return
    try:
        target = publication.target_at(options.AUDIT_PUBLISH)
        publication.publish(target, read_key(Path(options.AUDIT_KEY_FILE)))
    except FencewatchError as error:
        log.error("checkpoint not published: %s", error)
    except Exception as error:
        log.error("checkpoint not published", exc_info=error)
