"""The human-readable record of an erasure, for its dashboard page and as a text file for compliance."""

from collections.abc import Mapping

from fencewatch.version import __version__
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.features.retention.periods import utc_text
from fencewatch.workitems.features.retention.rules import GRACE
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.models import Erasure

# {s} is the plural suffix.
FOUND = {
    "operations": "operation{s}",
    "queued": "of them queued",
    "claimed": "of them claimed",
    "unknown": "of them with an unknown outcome",
    "quarantined": "of them in quarantine",
    "removed": "of them removed already, with only the history left",
    "ruled": "of them still kept by a retention rule that a user set: this erasure overrides it",
    "held": "of them on legal hold: not erased",
}
ERASED = {
    "operations": "operation{s}, with the real id{s}",
    "payloads": "payload{s}",
    "bucket": "payload{s} in the bucket",
    "events": "step{s} of the history",
    "texts": "text{s} of the audit log: reasons and evidence",
    "errors": "text{s} of errors",
    "references": "reference{s} at providers",
    "answers": "result{s} of lookups and of payload checks",
    "requests": "request{s} for a second approver, or input{s} of batches",
    "conflicts": "refused enqueue{s}",
    "links": "link{s} to other operations, or former digest{s}",
    "messages": "message{s} from or to other systems",
}
NOT_ERASED = {
    "open": "operation{s} still open, or with an outcome message that is not sent yet: erased later",
    "held": "operation{s} on legal hold: erase again after it has ended",
}
WAITS = {  # by what the keeper notes in `still_there`
    "lapsed": "It did not start, because its requester had lost access, or their token was revoked."
    " Cancel it, and request it again.",
    "restore": "The database was restored. Nothing is erased for three days, so that lost legal holds can be placed again.",
    "legal_hold": "A legal hold has stopped this erasure. It goes on when the hold has ended.",
    "open_rows": "It waits until none of the tenant's items is open or has an alarm.",
}
REMAINS_ON_MIRROR = (
    "The rows of your own table stay as they are. Delete them there too.",
    "A row is copied again if it runs again, or gets another payload or id.",
    "A row that was only counted, beyond the limit of a list, may still be copied later.",
    "Of each row, hashes and the decision remain, so that no scan brings its item back.",
)
TENANT_ON_MIRROR = "While your table has rows of this tenant that have not succeeded, a scan may store its id again."
REMAINS_OF_OPERATIONS = (
    "Of an erased operation, a digest remains, so that it cannot run again. It goes with its tenant.",
    "Payloads stay for a day after they were stored; in a bucket, for a day after this erasure.",
)
REMAINS = (
    "The audit log keeps who decided what and when, with digests instead of ids.",
    "Backups, archived WAL and replicas that lag still have the data until they are replaced.",
    "The systems on which the work acted, its producers, brokers and logs of your own programs keep their own copies.",
    "Payloads that your own programs store are not erased, and their references go. Erase such payloads first.",
)
OWED = (
    "Not erased yet: reasons, evidence and batches in the database {name}, where the tenant lived before. The keeper"
    " erases them as soon as that database answers, unless a new legal hold is in the way."
)
CONFIRMED = (
    "The tenant lived in the database {name} before. That database has erased its part too, which is not counted here."
    " Notes on causes stay there for up to a week."
)
LISTED = 20  # the most line numbers that are listed
MAX_COUNTED = 100_000  # a tenant's operations; count_for_erasure stops at one more
STAGES = {
    "preview": "not started",
    "asked": "waits for a second approver",
    "running": "under way",
    "owed": "waits for another database",
    "ended": "ended",
    "cancelled": "cancelled; nothing was erased",
}


def lines_of(numbers: Mapping[str, int], words: Mapping[str, str]) -> list[tuple[int, str]]:
    """Pair each non-zero count in `numbers` with its description in `words`, for the record of an erasure."""
    return [(numbers[key], text.format(s=_s(numbers[key]))) for key, text in words.items() if numbers.get(key)]


def found_by(erasure: Erasure) -> list[tuple[int, str]]:
    """Return what an erasure's preview found, as (count, description) pairs."""
    if erasure.found.get("operations", 0) <= MAX_COUNTED:
        return lines_of(erasure.found, FOUND)
    words = FOUND | {"operations": "operations, and more that were not counted"}
    return lines_of(erasure.found | {"operations": MAX_COUNTED}, words)


def unknown_ids(erasure: Erasure) -> list[tuple[int, str]]:
    """Describe the ids in an erasure's list that match no operation: [(count, description)], or [] if all match."""
    lines = sorted(erasure.unknown_lines)
    if not lines:
        return []
    s, named = _s(len(lines)), ", ".join(map(str, lines[:LISTED]))
    more = f" and {len(lines) - LISTED:,} more" if len(lines) > LISTED else ""
    return [(len(lines), f"id{s} that no operation of this tenant has: line{s} {named}{more} of the list")]


def remains(erasure: Erasure) -> tuple[str, ...]:
    """Return sentences that describe the data which an erasure does not delete."""
    moved = tuple((CONFIRMED if is_done else OWED).format(name=name) for name, is_done in erasure.elsewhere.items())
    if is_mirror():
        return REMAINS_ON_MIRROR + (TENANT_ON_MIRROR,) * erasure.whole_tenant + REMAINS
    return moved + (REMAINS if erasure.whole_tenant else REMAINS_OF_OPERATIONS + REMAINS)


def wait_of(erasure: Erasure) -> str:
    """Return what an erasure waits for, or will wait for once it is started. Empty if its stage says all."""
    if noted := [text for key, text in WAITS.items() if key in erasure.still_there]:
        return noted[0]
    if erasure.stage in ("preview", "asked") and erasure.found.get("ruled") and not erasure.whole_tenant:
        until = f"until {utc_text(erasure.started_at + GRACE)}" if erasure.started_at else "three days"
        return (
            f"It overrides a retention rule, so it waits {until}, unless a second approver agrees sooner."
            " Then it starts by itself, if its requester still has the permission."
        )
    return ""


def text_of(erasure: Erasure, names: Mapping[int, str], tenant: str = "") -> str:
    """Render an erasure's record as plain text, without any raw identifier."""
    about = (
        "the whole tenant" if erasure.whole_tenant else f"the operations with {erasure.ids:,} given id{_s(erasure.ids)}"
    )
    persons = [
        ("Requested by", erasure.made_by, erasure.started_at),
        ("Agreed by", erasure.agreed_by, erasure.agreed_at),
    ]
    rows = [
        f"Record of erasure {erasure.erasure_id}",
        "",
        f"Tenant        {' '.join([show(bytes(erasure.tenant_digest), prefix='tn'), tenant]).rstrip()}",
        f"Reached       {about}",
        f"State         {STAGES[erasure.standing]}",
        *([f"Waits         {wait}"] if (wait := wait_of(erasure)) else []),
        *(f"{did:<13} {names.get(who, f'user {who}')}, {utc_text(at)}" for did, who, at in persons if who and at),
        *([f"Ended         {utc_text(erasure.ended_at)}"] if erasure.ended_at and erasure.standing != "owed" else []),
        *([f"Reason        {erasure.why}"] if erasure.why else []),
    ]
    stays = [*unknown_ids(erasure), *lines_of(erasure.still_there, NOT_ERASED)]
    if erasure.stage in ("preview", "asked"):
        reached = ("Found", found_by(erasure) or [(0, "operations")])
    else:
        reached = ("Erased", lines_of(erasure.erased, ERASED) or [(0, "nothing yet")])
    for title, lines in (reached, ("Not erased", stays)):
        rows += ["", title, *(f"{number:>12,}  {words}" for number, words in lines)] if lines else []
    rows += ["", "What remains", *(f"  - {sentence}" for sentence in remains(erasure))]
    rows += ["", f"Fencewatch {__version__}. The audit log has the entries of this erasure, and proves them."]
    return "\n".join(rows) + "\n"


def _s(number: int) -> str:
    return "" if number == 1 else "s"
