"""A user's search of the attached table. Each request searches one stretch, and the next one carries on from there."""

import base64
import copy
import hmac
import json
import unicodedata
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field

from cryptography.fernet import Fernet, InvalidToken

from fencewatch.dashboard.services.caller import Caller
from fencewatch.workitems.conf import options
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.mirror.scanning.search import Position
from fencewatch.workitems.mirror.table.walk import Extent, Walk
from fencewatch.workitems.operations import table_search
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.operations.search import forms_for_item
from fencewatch.workitems.operations.table_search import Hit
from fencewatch.workitems.text.invisible import as_typed, plain
from fencewatch.workitems.text.pasted import trimmed

MOST_HITS = 500  # in one list
SHORTEST, LONGEST = 3, 500  # characters of a text to find in payloads
VALID_SECONDS = 3600  # of a form that carries a search
_POSITION_CHARACTERS = 1_000  # a position is padded to this length
# The HTTP status and message for each refusal code.
_REFUSALS = {
    "too_many": (429, "You searched thirty times within a minute. Try again in a minute."),
    "one_at_a_time": (409, "Your previous search is still running. Try again."),
    "not_permitted": (403, "You may not search by real ids. Enter a digest (op_…) or a link, or ask an administrator."),
    "not_understood": (400, "This is not a valid search. Enter one digest, link, id, key or reference."),
    "payloads_not_permitted": (
        403,
        "Searching payloads needs the permissions “Reveal” and “Reveal payload”, which approvers have.",
    ),
    "text_unfit": (400, f"Enter one line of {SHORTEST} to {LONGEST} characters to search for."),
    "reason_has_text": (422, "The reason is logged, so it must not contain the text that you search for."),
    "expired": (409, "This search is over an hour old, or its form is not valid. Search again."),
}


class SearchRefused(FencewatchError):
    """A search by a real id, or in payloads, was refused with the code `because`."""

    def __init__(self, because: str) -> None:
        self.because, (self.status, message) = because, _REFUSALS.get(because) or (422, refusal_message(because))
        super().__init__(message)


@dataclass(kw_only=True, repr=False)
class Search:
    """A search and its hits so far. It is stored nowhere: a form carries its text, and the rest encrypted."""

    text: str
    in_payloads: bool
    position: Position = field(default_factory=Position)
    hits: list[Hit] = field(default_factory=list)
    earlier_hits: int = 0  # in the full lists before this one
    new_hits: int = 0  # of the last stretch
    wait_seconds: float = 0.0  # until the next stretch may begin
    left_out: Sequence[str] = ()  # the codes for why some job types were not searched

    @property
    def is_full(self) -> bool:
        """True if the list takes no more hits, so that the next stretch begins a new one."""
        return len(self.hits) >= MOST_HITS

    def sealed(self, user_id: int) -> str:
        """Return the value for the form. Its length, like its content, tells nothing about the table's size."""
        position = json.dumps(asdict(self.position)).ljust(_POSITION_CHARACTERS)
        content = f"[{position}, {json.dumps(self.hits)}, {self.earlier_hits}]"
        return self._cipher(user_id).encrypt(content.encode()).decode()

    def resume(self, sealed: str, user_id: int) -> None:
        """Go on from what `sealed` has returned for this user and this text. Raises SearchRefused."""
        try:
            position, hits, self.earlier_hits = json.loads(self._cipher(user_id).decrypt(sealed, ttl=VALID_SECONDS))
        except ValueError, InvalidToken:
            raise SearchRefused("expired") from None
        extent, walk = position.pop("extent"), position.pop("walk")
        self.position = Position(extent=extent and Extent(**extent), walk=walk and Walk(**walk), **position)
        self.hits = [Hit(*hit) for hit in hits]

    def _cipher(self, user_id: int) -> Fernet:
        subject = json.dumps(["fencewatch/table-search/1", user_id, self.in_payloads, self.text.strip()])
        return Fernet(base64.urlsafe_b64encode(hmac.digest(options.SECRET_KEY.encode(), subject.encode(), "sha256")))


def by_id(caller: Caller, search: Search) -> None:
    """Search a stretch for an operation id. The caller has audited the search. Raises NotSearched."""
    with caller.context():
        within = table_search.reach(in_payloads=False)
    spellings = list(dict.fromkeys((*forms_for_item(search.text), *trimmed(search.text))))
    _go_on(caller, search, spellings, within, reason=None)


def in_payloads(caller: Caller, search: Search, *, reason: str) -> None:
    """Audit and search a stretch for a text in the payloads. Raises SearchRefused or NotSearched."""
    text = search.text.strip()
    bare = as_typed(text).strip()
    if not bare.startswith('"'):  # JSON's quotes mark where a value ends, and other ones only come with a pasted text
        bare = plain(bare)
    if not SHORTEST <= len(bare) <= len(text) <= LONGEST or not bare.isprintable() or "\0" in text:
        raise SearchRefused("text_unfit")
    if _folded(bare) in _folded(reason):
        raise SearchRefused("reason_has_text")
    with caller.context(writes=True):
        because = table_search.authorise_payload_search(reason)
        within = table_search.reach(in_payloads=True)
    if because:
        raise SearchRefused("payloads_not_permitted" if because == "not_permitted" else because)
    search.left_out = sorted({why for *_, why in within.barred})
    spellings = [text, *(unicodedata.normalize(form, bare) for form in ("NFC", "NFD"))]
    _go_on(caller, search, spellings, within, reason=reason)


def open_hits(caller: Caller, hits: Sequence[Hit]) -> list[bytes]:
    """Return the digests of the items of these hits, as far as the user still sees them. Raises NotSearched."""
    with caller.context() as person:
        scope = person.scope
    visible = [hit for hit in hits if scope.sees_all or bytes.fromhex(hit.tenant) in scope.tenants]
    return table_search.open_hits(visible) if visible else []


def _go_on(
    caller: Caller, search: Search, spellings: Sequence[str], within: table_search.Reach, *, reason: str | None
) -> None:
    if search.is_full:
        search.hits, search.earlier_hits = [], search.earlier_hits + len(search.hits)
    most = MOST_HITS - len(search.hits)
    position = copy.deepcopy(search.position)  # an error loses the stretch's hits, so the search must not move on then
    found = table_search.search_stretch(spellings, position, within, in_payloads=search.in_payloads, most=most)
    known = {hit.digest for hit in search.hits}
    new = list({hit.digest: hit for hit in found.hits if hit.digest not in known}.values())
    if new:
        with caller.context(writes=True, only_searches=reason is None):
            new = table_search.enter_hits(new, reason=reason)
    search.hits += new
    search.position, search.new_hits, search.wait_seconds = position, len(new), found.wait_seconds


def _folded(text: str) -> str:
    return unicodedata.normalize("NFKC", plain(text)).casefold()
