"""Find items by a digest that a person pasted. A full digest leads to one item, a short one to a list."""

import datetime
import re
from collections.abc import Sequence
from dataclasses import dataclass

from fencewatch.workitems.models import FormerDigest, ItemKey
from fencewatch.workitems.models.querysets import TenantQuerySet
from fencewatch.workitems.queries.reading import database_clock
from fencewatch.workitems.queries.rows import Row, rows_of
from fencewatch.workitems.queries.scope import Scope
from fencewatch.workitems.text.invisible import plain

MOST = 20
_ALPHABET = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"
_BITS = 256
_SHORT = re.compile(r"(?:OP_)?([A-Z2-7]{4,16})")
_FULL = re.compile(r"[0-9a-fA-F]{64}")


@dataclass(frozen=True, kw_only=True)
class Wanted:
    """The digest that was pasted: complete, or its first characters in base32."""

    full: str = ""
    short: str = ""
    has_prefix: bool = False  # the text began with op_, so it is surely a digest

    @property
    def range(self) -> tuple[bytes, bytes]:
        """The first and the last digest with this beginning."""
        bare = self.short.removeprefix("op_").replace("-", "")
        value = 0
        for character in bare:
            value = value * 32 + _ALPHABET.index(character)
        rest = _BITS - 5 * len(bare)
        first = value << rest
        return first.to_bytes(32, "big"), (first | ((1 << rest) - 1)).to_bytes(32, "big")


@dataclass(frozen=True, kw_only=True)
class Found:
    """The items whose digests have this beginning: at most `MOST`. `more`: there are others."""

    rows: tuple[Row, ...]
    at: datetime.datetime
    more: bool


def read(text: str) -> Wanted | None:
    """Read a pasted digest. None: the text is no digest. Spaces, hyphens and what copying adds do not matter."""
    bare = re.sub(r"[\s-]", "", plain(text))
    if _FULL.fullmatch(bare):
        return Wanted(full=bare.lower())
    short = _SHORT.fullmatch(bare.upper())
    if short is None:
        return None
    groups = [short[1][i : i + 4] for i in range(0, len(short[1]), 4)]
    return Wanted(short="op_" + "-".join(groups), has_prefix=bare.upper().startswith("OP_"))


def current(scope: Scope, digest: bytes) -> bytes | None:
    """The digest by which an item is found today: this one, or the one that replaced it while old links are valid.

    None: there is no such item in this scope.
    """
    if _whose(scope).filter(op_digest=digest).exists():
        return digest
    moved = FormerDigest.objects.filter(former=digest).values_list("op_digest", flat=True).first()
    if moved is None or not _whose(scope).filter(op_digest=moved).exists():
        return None
    return bytes(moved)


def listed(digests: Sequence[bytes], *, more: bool) -> Found:
    """These items, as a list."""
    at = database_clock()
    return Found(rows=rows_of(digests, at=at), at=at, more=more)


def find(scope: Scope, wanted: Wanted) -> Found:
    """The items in `scope` with this beginning, in the order of their digests.

    This asks for a range and not with LIKE, which cannot use the index under row security.
    """
    first, last = wanted.range
    inside = _whose(scope).filter(op_digest__gte=first, op_digest__lte=last).order_by("op_digest")
    digests = [bytes(digest) for digest in inside.values_list("op_digest", flat=True)[: MOST + 1]]
    return listed(digests[:MOST], more=len(digests) > MOST)


def _whose(scope: Scope) -> TenantQuerySet[ItemKey]:
    return ItemKey.objects.for_all() if scope.sees_all else ItemKey.objects.for_tenants(scope.tenants)
