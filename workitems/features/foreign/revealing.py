"""Fetches a payload from where the job types file says, for a reveal. It is neither stored nor logged."""

from pathlib import Path

from fencewatch.workitems.conf import options
from fencewatch.workitems.features.foreign.job_types import read_payloads
from fencewatch.workitems.features.foreign.payloads import Payloads
from fencewatch.workitems.features.foreign.sources import SourceError, TooLarge
from fencewatch.workitems.features.foreign.templates import NotSent
from fencewatch.workitems.features.foreign.toml_file import BadFile
from fencewatch.workitems.operations.reveals import RevealedItem
from fencewatch.workitems.operations.row_reveals import NotRead, Text


def payload_of(item: RevealedItem, *, has_tenants: bool) -> Text:
    """Return an item's payload, if its hash or the request shows that it is this tenant's. Raises NotRead."""
    payloads = _declared(item)
    try:
        body = payloads.fetch(item)
    except (NotSent, SourceError) as error:
        is_final = isinstance(error, NotSent | TooLarge)
        raise NotRead(f"It was not read: {error}.", is_unreachable=not is_final) from None
    if body is None:
        raise NotRead("It is missing from the place that the job types file names.")
    is_whole = len(body) <= payloads.max_bytes
    if is_whole and payloads.hash_of(body, like=item.payload_hash) == item.payload_hash:
        return Text(body, len(body))
    doubt = "It does not have the row's hash" if is_whole else f"It is larger than {payloads.max_bytes:,} bytes"
    if has_tenants and "tenant_id" not in payloads.source.placeholders:
        raise NotRead(f"{doubt}, and the job types file fetches it without tenant_id. It may be another tenant's.")
    return Text(body, len(body) if is_whole else None, warning=f"{doubt}, so it cannot be approved.")


def _declared(item: RevealedItem) -> Payloads:
    if not options.JOB_TYPES:
        raise NotRead("This server lacks the job types file. Name it in FENCEWATCH_JOB_TYPES.")
    try:
        payloads = read_payloads(Path(options.JOB_TYPES), item.job_type, fingerprint=item.fingerprint)
    except BadFile as error:
        raise NotRead(f"This server cannot use the job types file: {error}", is_unreachable=True) from None
    if payloads is None:
        raise NotRead("The job types file has changed. Start the keeper again with it.", is_unreachable=True)
    return payloads
