"""Tells from a lookup's section alone which answers it leaves at "cannot tell", and the lines that would settle them."""

from collections.abc import Iterator

from fencewatch.workitems.features.foreign import advice
from fencewatch.workitems.features.foreign.lookup import LookUp
from fencewatch.workitems.features.foreign.paging import Paging
from fencewatch.workitems.features.foreign.sources import Url
from fencewatch.workitems.features.foreign.statuses import Statuses


def notes_on(look_up: LookUp) -> Iterator[str]:
    """Yield one note for each kind of answer that stays open."""
    reader, owner = look_up.reader, look_up.reader.ownership
    is_url = isinstance(reader.source, Url)
    may_be_list = is_url and bool(reader.list_field or not owner.is_by_address)
    if not owner.match and (may_be_list or not owner.is_by_address):
        yield f"A record may be another operation's. {advice.on_address('url' if is_url else 'query')}."
    yield from _on_statuses(reader.statuses)
    if owner.undeclared:
        yield f"A column may differ between attempts. {advice.on_columns(owner.undeclared)}."
    has_more = "has_more" in reader.not_found_text
    if may_be_list and reader.paging == Paging() and not has_more:
        yield f"A list is complete only if it says has_more: false. {advice.PAGING}."
    if reader.trusts_absence and not look_up.known and not (reader.not_found_text and (has_more or not may_be_list)):
        yield f'"Not found" counts only if a succeeded row can test the lookup. {advice.on_successes(owner.placeholders)}.'
    if reader.trusts_absence and look_up.remembers is None:
        yield f'After a day, "not found" counts only if an older success is still found. {advice.MEMORY}.'


def _on_statuses(statuses: Statuses) -> Iterator[str]:
    kinds = set(statuses.named.values())
    if not kinds and not statuses.trusts_presence:
        yield 'Only plain statuses count, such as "paid" and "failed". Name yours, as in happened = ["captured"].'
    elif kinds and "succeeded" not in kinds:
        yield 'Only the named statuses count, and none is a success. Add one, as in happened = ["succeeded"].'
    elif kinds and "refused" not in kinds:
        yield 'Only the named statuses count. If there is a final failure, add did_not_happen = ["failed"].'
