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
    if not owner.is_unique:
        yield f"It gives no verdict, because it does not use the job's id. {advice.on_unique(owner.identity)}."
    yield from _on_statuses(reader.statuses)
    if owner.undeclared:
        yield f"A column may differ between attempts. {advice.on_columns(owner.undeclared)}."
    has_more = "has_more" in reader.not_found_text
    if may_be_list and reader.paging == Paging() and not has_more:
        yield f"A list is complete only if it says has_more: false. {advice.PAGING}."


def _on_statuses(statuses: Statuses) -> Iterator[str]:
    if not statuses.names_successes and not statuses.trusts_presence:
        yield 'Only plain successes count, such as "paid". Name yours, as in happened = ["captured"].'
    if "refused" not in statuses.named.values() and (statuses.named or not statuses.trusts_presence):
        yield 'No status counts as a failure. If one is final, name it, as in did_not_happen = ["failed"].'
