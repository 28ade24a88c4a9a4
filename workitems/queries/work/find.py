"""Lookup of items by a pasted digest or link. A full digest identifies one item; a short one is a prefix search."""

import datetime
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from urllib.parse import unquote

from fencewatch.workitems.models import FormerDigest, ItemKey
from fencewatch.workitems.models.querysets import TenantQuerySet
from fencewatch.workitems.queries.common.reading import items_clock
from fencewatch.workitems.queries.common.rows import Row, rows_of
from fencewatch.workitems.queries.common.scope import Scope
from fencewatch.workitems.text.invisible import plain
from fencewatch.workitems.text.pasted import bare_of

MAX_RESULTS = 20
_ALPHABET = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"
_BITS = 256
_SHORT = re.compile(r"(?:OP_)?([A-Z2-7]{4,16})")
_FULL = re.compile(r"[0-9a-fA-F]{64}")
_LINK = re.compile(r"(?:\bwork/|[?&;](?:item|q)=)([0-9a-f]{64})(?![0-9a-f])", re.IGNORECASE)
_SEARCH_LINK = re.compile(r"/\?(?:q|item)=(op_[a-z2-7-]{4,19})", re.IGNORECASE)
_AMONG_WORDS = re.compile(r"(?<![a-z0-9])op_[a-z2-7]{4}(?:-?[a-z2-7]{4}){3}(?![a-z0-9])", re.IGNORECASE)
_WHOLE = len("op_AAAA-AAAA-AAAA-AAAA")


@dataclass(frozen=True, kw_only=True)
class DigestQuery:
    """A digest that a user pasted into the search box, parsed as either the full hex form or a short base32 prefix."""

    full: str = ""
    short: str = ""
    has_prefix: bool = False  # the text began with op_, so it is certainly a digest

    @property
    def range(self) -> tuple[bytes, bytes]:
        """The lowest and highest full digest that start with the short digest that the user searched for."""
        bare = self.short.removeprefix("op_").replace("-", "")
        value = 0
        for character in bare:
            value = value * 32 + _ALPHABET.index(character)
        rest = _BITS - 5 * len(bare)
        first = value << rest
        return first.to_bytes(32, "big"), (first | ((1 << rest) - 1)).to_bytes(32, "big")


@dataclass(frozen=True, kw_only=True)
class Found:
    """Up to `MAX_RESULTS` items that match a search. `more` is true if further matches exist."""

    rows: tuple[Row, ...]
    at: datetime.datetime
    more: bool


def parse_query(text: str) -> DigestQuery | None:
    """Parse a pasted digest or a link to an item, with any punctuation around it. Return None if it is neither.

    A digest among other words, or part of one beside punctuation, may belong to a real id, so it lacks `has_prefix`.
    """
    if exact := _digest(text):
        return exact
    decoded = unquote(unquote(plain(text)))  # sign-in pages and mail scanners wrap a link in another one
    if link := _LINK.search(decoded) or _SEARCH_LINK.search(decoded):
        return _digest(link[1])
    if (inner := _digest(bare_of(text))) and (inner.full or len(inner.short) == _WHOLE):
        return inner
    if not (inner and inner.has_prefix):
        among = _AMONG_WORDS.search(decoded)
        inner = _digest(among[0]) if among else None
    return replace(inner, has_prefix=False) if inner else None


def _digest(text: str) -> DigestQuery | None:
    bare = re.sub(r"[\s-]", "", plain(text))
    if _FULL.fullmatch(bare):
        return DigestQuery(full=bare.lower())
    short = _SHORT.fullmatch(bare.upper())
    if short is None:
        return None
    groups = [short[1][i : i + 4] for i in range(0, len(short[1]), 4)]
    return DigestQuery(short="op_" + "-".join(groups), has_prefix=bare.upper().startswith("OP_"))


def current_digest(scope: Scope, digest: bytes) -> bytes | None:
    """Return an item's current digest, or None if it is not in `scope`. `digest` may predate a recent key rotation."""
    if _whose(scope).filter(op_digest=digest).exists():
        return digest
    moved = FormerDigest.objects.filter(former=digest).values_list("op_digest", flat=True).first()
    if moved is None or not _whose(scope).filter(op_digest=moved).exists():
        return None
    return bytes(moved)


def current_digests(digests: Sequence[bytes]) -> dict[bytes, bytes]:
    """Map the digests of visible items to their current ones, which differ after a key rotation."""
    former = FormerDigest.objects.filter(former__in=digests).values_list("former", "op_digest")
    current = {digest: digest for digest in digests} | {bytes(old): bytes(new) for old, new in former}
    here = ItemKey.objects.for_all().filter(op_digest__in=current.values()).values_list("op_digest", flat=True)
    known = set(map(bytes, here))
    return {given: digest for given, digest in current.items() if digest in known}


def listed(digests: Sequence[bytes], *, more: bool) -> Found:
    """Load the items with these digests as a search result."""
    at = items_clock()
    return Found(rows=rows_of(digests, at=at), at=at, more=more)


def find(scope: Scope, wanted: DigestQuery) -> Found:
    """Return the items in `scope` whose digest starts with the short digest in `wanted`, in digest order.

    This uses a range condition, because LIKE cannot use the index under row-level security.
    """
    first, last = wanted.range
    inside = _whose(scope).filter(op_digest__gte=first, op_digest__lte=last).order_by("op_digest")
    digests = [bytes(digest) for digest in inside.values_list("op_digest", flat=True)[: MAX_RESULTS + 1]]
    return listed(digests[:MAX_RESULTS], more=len(digests) > MAX_RESULTS)


def named_by(scope: Scope, wanted: DigestQuery | None) -> Found:
    """Return the items that a full digest, or the start of one, names."""
    if wanted and wanted.short:
        return find(scope, wanted)
    known = current_digest(scope, bytes.fromhex(wanted.full)) if wanted else None
    return listed([known] if known else [], more=False)


def _whose(scope: Scope) -> TenantQuerySet[ItemKey]:
    return ItemKey.objects.for_all() if scope.sees_all else ItemKey.objects.for_tenants(scope.tenants)
