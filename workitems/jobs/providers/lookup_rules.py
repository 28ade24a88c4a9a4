"""The rules by which every lookup reads a reply, whether Python code or a file of job types has declared it.

The names and texts here are what providers usually send. They only add caution: none of them makes a verdict.
"""

import json
import re
from collections.abc import Collection, Iterator, Sequence
from typing import Any, NamedTuple

import httpx

from fencewatch.workitems.jobs.classification.json_replies import (
    at,
    content_of,
    json_of,
    names_an_error,
    reference_in,
    request_of,
)
from fencewatch.workitems.jobs.classification.outcome import Outcome

FOUND = "found_by_look_up"
"""The outcome code of a job whose effect a lookup found. The code after its API call has not run."""
EFFECTS = "effects_found"
"""The key of the evidence for the number of effects, if the lookup would have seen a further one (recounts.sql)."""
OPEN_RECORDS = "open_records"
"""The key of the evidence for the number of records that may be the effect, or may become it (last_lookup.sql)."""
RECORDS = "records"
"""The same with the failed ones, so that a record which fails does not hide one which arrives."""
MORE_PAGES = "the list may have more pages"

# Names of fields, headers and parameters, in lower case and with only their letters.
_MORE = re.compile(r"next|more|cursor$|continu|truncated|marker|pagetoken|lastevaluated|^(starting)?after$|scrollid")
_LAST = re.compile(r"(is)?last(page)?|done")
_PAGES = re.compile(r"pages$|pagecount|lastpage")
_TOTAL = re.compile(r"^x?total(items|results|records|entries|elements|size|rows|hits)?$|(?<!ac)count$|numfound")
_SIZE = re.compile(r"limit|count|perpage|(page)?size|pagelimit|top|max(results|items)?")
_OF_INDEX = ("incomplete_results", "timed_out", "_shards", "nbHits")
# From Traefik and Go's router, ingress-nginx, Kong, and Stripe about a wrong path or key.
_NOT_ABOUT_RECORD = re.compile(
    rb"404 page not found|default backend|no route matched|unrecognized request url|exists in (live|test) mode",
    re.IGNORECASE,
)


class Tally(NamedTuple):
    """The records of one operation, taken together. `deciding` is the place of the one whose outcome counts."""

    deciding: int
    effects: int
    open_records: int
    records: int

    def evidence(self, *, sees_all: bool) -> dict[str, int]:
        """Return the counts for a verdict's evidence. One effect counts only if the lookup `sees_all` records."""
        if self.effects > 1 or (self.effects and sees_all and not self.open_records):
            return {EFFECTS: self.effects}
        return {OPEN_RECORDS: self.open_records + self.effects, RECORDS: self.records} if self.open_records else {}


def tally(outcomes: Sequence[Outcome]) -> Tally:
    """Weigh an operation's records. A success outweighs failures, but waits for a record that may yet be a second."""
    effects = [place for place, one in enumerate(outcomes) if one.kind == "succeeded"]
    unsettled = [place for place, one in enumerate(outcomes) if one.kind not in ("succeeded", "refused")]
    first = effects if len(effects) > 1 else unsettled or effects or [0]
    return Tally(first[0], len(effects), len(unsettled), len(outcomes))


def are_parts(records: Sequence[Any], *, asked_by: Collection[str]) -> bool:
    """Return whether an operation's records may be parts of one attempt: events, legs, or a payment and its fee.

    Such records share an id that they were not `asked_by`, name each other, or differ in kind or recipient.
    """
    ids = [reference_in(record) if isinstance(record, dict) else None for record in records]
    given = [one for one in ids if one and one not in asked_by]
    kinds = {
        str([at(record, name) for name in ("object", "resource", "entity", "type", "recipient")]) for record in records
    }
    if len(set(given)) < len(given) or len(kinds) > 1:
        return True
    telling = {one for one in given if len(one) > 5}  # a short one may equal an amount
    return any(
        (telling & set(re.findall(r"[\w-]+", json.dumps(record)))) - {own}
        for record, own in zip(records, ids, strict=True)
    )


def list_in(body: Any) -> tuple[str, list[Any]] | None:
    """Return the path and the entries of the list that a reply wraps. None if it may be a single record."""
    if isinstance(body, list):
        return "", body
    if not isinstance(body, dict) or reference_in(body) is not None:
        return None
    inner = body.get("_embedded", body)
    fields = inner.items() if isinstance(inner, dict) else ()
    lists = [(name, value) for name, value in fields if isinstance(value, list) and name not in ("errors", "links")]
    if len(lists) != 1 or not all(isinstance(entry, dict) for entry in lists[0][1]):
        return None
    return "_embedded." * (inner is not body) + lists[0][0], lists[0][1]


def is_error(reply: httpx.Response) -> bool:
    """Return whether a reply names an error, whatever its HTTP status."""
    return isinstance(body := json_of(reply), dict) and names_an_error(body)


def why_behind(reply: httpx.Response) -> str:
    """Return why a reply may not show a new record yet, or ""."""
    body = json_of(reply)
    if reply.headers.get("Age", "0").strip() != "0":
        return "the reply is from a cache, which may be behind"
    is_index = at(body, "object") == "search_result" or any(at(body, name) is not None for name in _OF_INDEX)
    return "the reply is from a search index, which may be behind" if is_index else ""


def why_incomplete(reply: httpx.Response, entries: Sequence[Any] | None) -> str:
    """Return why a reply to Python code may lack a record that exists, or "". `entries` is its list, if it has one."""
    has_more = entries is not None and has_further_page(reply, len(entries))
    if has_more is None:  # the reply is silent about pages, and a default page has at least ten entries
        has_more = len(entries or ()) >= 10
    return why_behind(reply) or (MORE_PAGES if has_more else "")


def why_404_is_no_absence(reply: httpx.Response, *, is_of_list: bool) -> str:
    """Return why a 404 says nothing about the record, even while the lookup finds a known success, or ""."""
    if is_of_list:
        return "the address is that of a list, which would be empty instead"
    if _NOT_ABOUT_RECORD.search(content_of(reply)):
        return "the reply is a proxy's, or about a wrong address or key"
    return why_behind(reply)


def has_further_page(reply: httpx.Response, listed: int) -> bool | None:
    """Return whether a reply with `listed` entries has a usual sign of a next page. None if it has no sign either way."""
    request, body = request_of(reply), json_of(reply)
    paging = (one for one in reply.headers.items() if re.search(r"page|total|cursor|continu|next-|has-more", one[0]))
    said = [*_fields(body), *_fields(dict(paging)), *((_letters(str(name)), True) for name in reply.links)]
    if total := _number(reply.headers.get("Content-Range", "").rpartition("/")[2]):
        said.append(("total", total))
    for name, value in said:
        if (
            (_MORE.search(name) and value and value not in ("false", "0"))
            or (_LAST.fullmatch(name) and value is False)
            or (_PAGES.search(name) and _number(value) > 1)
            or (_TOTAL.search(name) and not _PAGES.search(name) and _number(value) > listed)
            or (name == "offset" and value and value != "0")
        ):
            return True
    if any(_MORE.search(name) or "total" in name for name, _ in said):  # it tells of further pages, and there is none
        return False
    asked = [*_fields(dict(request.url.params)), *_fields(json_of(httpx.Response(200, content=content_of(request))))]
    told = [field for field in said if field[0] not in ("count", "size")]  # these two may be of the page itself
    sizes = [_number(value) for name, value in asked + told if _SIZE.fullmatch(name) and _number(value)]
    return min(sizes) <= listed if sizes else None


def _fields(value: Any, depth: int = 6) -> Iterator[tuple[str, Any]]:
    """Yield the fields around a list, at any depth, and the relation of each link. Records are left out."""
    for name, inner in value.items() if isinstance(value, dict) and depth else ():
        yield _letters(name), inner
        yield from _fields(inner, depth - 1)
        if isinstance(inner, list) and "link" in name.lower():
            yield from ((_letters(str(at(link, "rel") or at(link, "relation"))), True) for link in inner)


def _letters(name: str) -> str:
    return re.sub(r"[^a-z]", "", name.lower())


def _number(value: Any) -> int:
    return int(value) if re.fullmatch(r"[0-9]{1,18}", str(value)) else 0
