"""Recognition of a repeated call whose payload has other bytes, because it omits a default or spells one out.

The database compares the payloads itself while it has the stored one (submit.sql). Of a tombstone, or of a payload in
a bucket, it has only the hash, and then needs the hashes of the call's other spellings.
"""

import hashlib
import json
from collections.abc import Iterator, Mapping
from itertools import combinations
from typing import Any

from fencewatch.workitems.jobs.payloads import canonical

MAX_SPELLINGS = 1_024  # all spellings of a call with ten arguments at their defaults


def with_defaults(payload: Mapping[str, Any], defaults: Mapping[str, str]) -> dict[str, Any]:
    """Return `payload`, followed by a fresh copy of each default that it omits."""
    return {**payload, **{name: json.loads(text) for name, text in defaults.items() if name not in payload}}


def spellings(body: bytes, defaults: Mapping[str, str]) -> list[bytes]:
    """Return the hashes of the payloads that mean the same call as `body`, at most MAX_SPELLINGS.

    `defaults` has the canonical JSON of each argument's default.
    """
    if not defaults:  # such as a task, whose payload is not canonical
        return [hashlib.sha256(body).digest()]
    given = {name: canonical(value) for name, value in json.loads(body).items()}
    usual = {name: text.encode() for name, text in defaults.items()}
    optional = frozenset(name for name, value in usual.items() if given.get(name, value) == value)
    values = usual | given
    in_order = sorted(values, key=lambda name: name.encode("utf-16-be"))  # as in canonical JSON
    members = {name: canonical(name) + b":" + values[name] for name in in_order}
    return [
        hashlib.sha256(b"{%b}" % b",".join(member for name, member in members.items() if name not in omitted)).digest()
        for omitted in _subsets(optional, near=optional.difference(given))
    ]


def _subsets(names: frozenset[str], *, near: frozenset[str]) -> Iterator[frozenset[str]]:
    """Yield up to MAX_SPELLINGS subsets of `names`, first those that differ least from none, from all or from `near`."""
    seen = set()
    for differences in range(len(names) + 1):
        for changed in combinations(sorted(names), differences):
            for start in (frozenset[str](), names, near):
                subset = start.symmetric_difference(changed)
                if subset not in seen:
                    seen.add(subset)
                    yield subset
                if len(seen) == MAX_SPELLINGS:
                    return
