"""The reader for reports in JSON or JSON Lines, or saved from a paginated API. Each object becomes one row."""

import marshal
import re
from collections.abc import Iterator
from itertools import chain, compress, repeat
from typing import IO

from fencewatch.workitems.features.reports.charsets import text_parts
from fencewatch.workitems.features.reports.json_values import (
    MAX_DEPTH,
    Flattener,
    Object,
    TooLarge,
    Value,
    Values,
    too_deep,
)
from fencewatch.workitems.features.reports.table import MAX_COLUMNS, MAX_LINES, BadFile, Notes, Row, Table

MAX_PAGE_FIELDS = 200_000  # fields outside the row lists, across all pages
SEARCH_DEPTH = 6  # levels searched for a list by looking ahead, each of which decodes the text once more

# These match names in lower case and without `_` and `-`, unless they say otherwise.
_BESIDE = re.compile(r"links|linked|included|errors|warnings|meta|metadata|balances")  # never the payments
_WRAPPER = re.compile(r"embedded|data|results?|response|body|payload")
_BY_STATUS = ("booked", "pending", "information")  # open banking divides one list into these
_PAGING = re.compile(r"hasmore|hasnext\w*|next(page\w*|cursor|token|link)?|cursor|total(pages|items|count)|pagination")
_ID = re.compile(
    r"(?i:(?!request|debug|trace)(.*[_ -])?(s?id|uuid|key|ref|reference))|(?!request).*[a-z](Id|Key|Reference)"
)
_NEXT = re.compile(
    r"(.*\.)?(hasmore|hasnext\w*|more|cursor|after|continuation(token|key)"
    r"|next(page\w*|cursor|token|link|url|uri)?(\.href|\.url|\.after)?)"
)
_PREVIOUS = re.compile(r"(.*\.)?(hasprev\w*|cursors\.before|prev(ious)?(page\w*|cursor|link|url|uri)?(\.href|\.url)?)")
_PAGE = re.compile(r"(.*\.)?(page|currentpage|pagenumber)")
_PAGES = re.compile(r"(.*\.)?(totalpages|pagecount|lastpage|numpages|pages)")
_TOTAL = re.compile(r"(.*\.)?(total(items|count|records|results|size|elements)|count)|(meta|pagination|paging)\.total")

type _Rows = tuple[int, list[dict[str, str]]]
"""The number of a row, with the fields of that row and the consecutive ones after it."""


def table_of(file: IO[bytes], encoding: str) -> Table:
    """Read a JSON report as a table, or raise BadFile. It reads the whole file, as any object may add a column."""
    reader = _Reader(Values(text_parts(file, encoding)))
    names: set[str] = set()
    filled: set[str] = set()
    kept: list[bytes] = []  # far smaller than the objects
    for number, rows in reader.rows():
        names.update(*rows)
        if len(filled) < len(names):
            filled.update(compress(chain.from_iterable(rows), chain.from_iterable(map(dict.values, rows))))
        kept.append(marshal.dumps((number, rows)))
    if not names:
        raise BadFile("The JSON holds no payments: its list is empty. Choose a longer period at the provider.")
    notes = Notes(partial=reader.partial())
    headings = _headings(names, filled, notes)
    return Table(format=reader.format, headings=headings, rows=_rows(kept, headings), notes=notes, encoding=encoding)


def _rows(kept: list[bytes], headings: list[str]) -> Iterator[Row]:
    kept.reverse()
    while kept:
        first, rows = marshal.loads(kept.pop())  # noqa: S302  # written above
        for number, fields in enumerate(rows, start=first):
            yield number, list(map(fields.get, headings, repeat("")))


def _headings(names: set[str], filled: set[str], notes: Notes) -> list[str]:
    """Turn a JSON report's dotted field names into headings, sorted by nesting depth and then name.

    If there are more than `MAX_COLUMNS`, drop those that no row fills, and then the most deeply nested.
    """
    outer = {name[: dot.start()] for name in names for dot in re.finditer(r"\.", name)}
    headings = sorted(names - (outer - filled), key=lambda name: (name.count("."), name))  # null in place of an object
    if len(headings) > MAX_COLUMNS:
        headings = [name for name in headings if name in filled]
    if left_out := headings[MAX_COLUMNS:]:
        if "." not in left_out[0]:
            raise BadFile(f"The objects have {len(headings):,} fields. Fencewatch reads up to {MAX_COLUMNS} columns.")
        notes.skip(1, f"the innermost fields of each object, beyond {MAX_COLUMNS} columns")
    return headings[:MAX_COLUMNS]


def _plain(name: str) -> str:
    return name.lower().replace("_", "").replace("-", "")


def _lists_in(members: Object, *, anywhere: bool, depth: int = 1) -> Iterator[tuple[str, list[Value]]]:
    """Yield the plain name and the content of each list in an object that may hold rows, also of empty ones.

    Inner objects are searched if they have a wrapper's name, such as `data`, or with `anywhere`.
    """
    for name, value in members:
        if type(value) is str or _BESIDE.fullmatch(plain := _plain(name)):
            continue
        if isinstance(value, list) and (not value or isinstance(value[0], tuple)):
            yield plain, value
        elif isinstance(value, tuple) and depth <= MAX_DEPTH and (anywhere or _WRAPPER.fullmatch(plain)):
            yield from _lists_in(value, anywhere=anywhere, depth=depth + 1)


def _has_rows(value: Value, *, anywhere: bool) -> bool:
    return isinstance(value, tuple) and any(rows for _, rows in _lists_in(value, anywhere=anywhere))


def _has_bookings(value: Value) -> bool:
    """Return whether a JSON value is a bank's account with its `booked` or `pending` lines, at any depth."""
    if not isinstance(value, tuple) or any(_plain(name) == "amount" for name, _ in value):
        return False
    return any(name in ("booked", "pending") for name, _ in _lists_in(value, anywhere=True))


def _is_page(value: Value, *, is_alone: bool) -> bool:
    """Return whether a JSON object is a page of a paginated API response, rather than a single payment.

    Both may contain a list, such as a payment's refunds. Without pagination fields, the object is a payment if it has
    an amount, or if it has an id and is not the file's only object (`is_alone`) with that list near its top.
    """
    if not isinstance(value, tuple):
        return False
    if _has_bookings(value):
        return True
    names = [name for name, _ in value]
    has_amount, has_id = "amount" in map(_plain, names), any(map(_ID.fullmatch, names))
    if not any(_lists_in(value, anywhere=False)):
        return is_alone and not has_amount and not has_id and _has_rows(value, anywhere=True)
    return any(_PAGING.fullmatch(_plain(name)) for name in names) or (not has_amount and (is_alone or not has_id))


def _with_status(rows: _Rows, status: str) -> _Rows:
    """Give the lines of a bank's list its name as their status. Only a booked line keeps a status of its own."""
    for fields in rows[1]:
        if status != "booked" or not fields.get("status"):
            fields["status"] = status
    return rows


class _Reader:
    """A reader of a JSON report's rows. The first object shows whether the file holds payments or pages of them."""

    def __init__(self, values: Values) -> None:
        self.format = "JSON"
        self._values = values
        self._of_rows, self._of_pages = Flattener(), Flattener()
        self._count = self._number = self._pages = self._page_fields = 0
        self._list = ""  # the name of the list in the pages
        self._first: dict[str, str] = {}  # the first page's fields outside its list
        self._last: dict[str, str] = {}
        self._has_error = False
        self._is_deep = False  # true if the first page has no rows at its top or in a wrapper

    def rows(self) -> Iterator[_Rows]:
        values, has_pages = self._values, None
        while first := values.peek():
            in_list = first == "["
            for each in values.each("]") if in_list else first:
                if has_pages is None:
                    has_pages = self._begins_with_page(in_list=in_list)
                    self.format = "JSON" if in_list or has_pages else "JSON Lines"
                if has_pages and each == "{":
                    yield from self._page()
                else:
                    yield self._take(in_list=in_list)
            if in_list:
                self._count_page_field()

    def partial(self) -> str:
        """Return a warning if a JSON report's pagination fields show that it is incomplete, or else an empty string."""
        if self._has_error:
            return "One of the provider's answers in the file reports an error."
        first, last = self._first, self._last
        if _says(last, _NEXT) or "next" in last.get("links.rel", "").split(", "):
            return "The last page in the file says that more follow."
        if _says(first, _PREVIOUS) or _maximum(first, _PAGE) > 1 or "prev" in first.get("links.rel", ""):
            return "The first page in the file says that others come before it."
        if (pages := _maximum(first, _PAGES)) > self._pages:
            return f"The file has {self._pages:,} of {pages:,} pages."
        if (total := _maximum(first, _TOTAL)) > self._count:
            return f"The file has {self._count:,} of {total:,} objects."
        return ""

    def _begins_with_page(self, *, in_list: bool) -> bool:
        try:
            value, is_last = self._values.look()
            self._is_deep = not _has_rows(value, anywhere=False)
            return _is_page(value, is_alone=is_last and not in_list)
        except TooLarge:
            return True
        except RecursionError:
            raise too_deep(self._values.line()) from None

    def _take(self, *, in_list: bool) -> _Rows:
        line = self._values.line()
        objects = self._values.take_some(in_list=in_list)
        if set(map(type, objects)) != {tuple}:
            raise BadFile(
                f"From line {line:,} on, the JSON has a value that is no object. Export a list with one object for each"
                " payment."
            )
        self._count += len(objects)
        if self._count > MAX_LINES:
            raise BadFile(f"The file has more than {MAX_LINES:,} objects. Choose a shorter period at the provider.")
        first = max(line, self._number + 1)  # keeps numbers distinct in a file without line breaks
        self._number = first + len(objects) - 1
        return first, self._of_rows.fields_of_all(objects, line)

    def _page(self) -> Iterator[_Rows]:
        line, before = self._values.line(), self._count
        beside: list[tuple[str, Value]] = []
        self._count_page_field()
        yield from self._lists("", beside, 1)
        fields = {_plain(name): text for name, text in self._of_pages.fields(tuple(beside), line).items()}
        self._has_error |= any(text not in ("", "false") for name, text in fields.items() if name.startswith("error"))
        is_row = any(name.partition(".")[0] in ("id", "amount") for name in fields)
        if self._count == before and is_row and self._pages:
            raise BadFile(
                f"The object in line {line:,} has no list, unlike the first. Send the two kinds as separate files."
            )
        self._first, self._last = self._first if self._pages else fields, fields
        self._pages += 1

    def _lists(self, above: str, beside: list[tuple[str, Value]], depth: int) -> Iterator[_Rows]:
        """Yield report rows from the list in the next JSON object; append the object's other fields to `beside`."""
        values = self._values
        if depth > MAX_DEPTH:
            raise too_deep(values.line())
        for key in values.members():
            name, first = above + key, values.peek()
            self._count_page_field()
            is_beside = _BESIDE.fullmatch(_plain(key))
            if first == "{" and not is_beside and (_WRAPPER.fullmatch(_plain(key)) or self._may_hold_rows(depth)):
                yield from self._lists(f"{name}.", beside, depth + 1)
            elif first == "[" and not is_beside:
                yield from self._list_at(above, key, beside, depth)
            else:  # flatten at once, since many large objects would exhaust memory
                beside += self._of_pages.fields(((name, values.take()),), values.line()).items()

    def _list_at(self, above: str, key: str, beside: list[tuple[str, Value]], depth: int) -> Iterator[_Rows]:
        """Yield report rows from the next JSON list. If it lists accounts, the rows are the lines of each."""
        values, status = self._values, _plain(key) if _plain(key) in _BY_STATUS else ""
        name, has_accounts = above + ("booked" if status else key), None
        for each in values.each("]"):
            if has_accounts is None:
                has_accounts = each == "{" and not status and depth <= SEARCH_DEPTH and _has_bookings(values.look()[0])
            if has_accounts and each == "{":
                self._count_page_field()
                yield from self._lists(f"{name}.", beside, depth + 1)
            elif each == "{" or name == self._list:
                self._choose(name)
                rows = self._take(in_list=True)
                yield _with_status(rows, status) if status else rows
            else:
                self._count_page_field()
                values.take()

    def _may_hold_rows(self, depth: int) -> bool:
        """Return whether to search the next JSON object for the list, although its name is not a wrapper's."""
        if depth > SEARCH_DEPTH:
            return False
        try:
            value, _ = self._values.look()
        except TooLarge:
            return True
        return _has_bookings(value) or (self._is_deep and _has_rows(value, anywhere=True))

    def _choose(self, name: str) -> None:
        if self._list not in ("", name):
            first, second = ("".join(filter(str.isprintable, each[:40])) for each in (self._list, name))
            raise BadFile(
                f"The JSON holds more than one list: “{first}”, and “{second}” in line {self._values.line():,}. Keep"
                " only the one with the payments, then send the file again."
            )
        self._list = name

    def _count_page_field(self) -> None:
        self._page_fields += 1
        if self._page_fields > MAX_PAGE_FIELDS:
            raise BadFile(
                f"The JSON has more than {MAX_PAGE_FIELDS:,} values outside of its payments. Export a list with one"
                " object for each payment."
            )


def _says(fields: dict[str, str], names: re.Pattern[str]) -> bool:
    return any(text not in ("", "false", "0") and names.fullmatch(name) for name, text in fields.items())


def _maximum(fields: dict[str, str], names: re.Pattern[str]) -> int:
    numbers = (text for name, text in fields.items() if text.isdecimal() and len(text) < 16 and names.fullmatch(name))
    return max(map(int, numbers), default=0)
