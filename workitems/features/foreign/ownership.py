"""Decides whether a record in the target system is an operation's own, by the address or by the file's `match`."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal, Self

from fencewatch.workitems.features.foreign.json_paths import values_at
from fencewatch.workitems.features.foreign.sources import Query, Url
from fencewatch.workitems.features.foreign.templates import Identifiers, Template
from fencewatch.workitems.jobs.classification.classifier import resource_in
from fencewatch.workitems.jobs.classification.json_replies import at, list_at

type Whose = Literal["ours", "nearly ours", "another part", "unmarked", "another's"]

# A record of these kinds may be what the job refunds or captures, and so have existed before the job ran.
_PARENTS = ("charge", "payment", "payment_intent", "order")


@dataclass(frozen=True, kw_only=True)
class Ownership:
    """The placeholders of a lookup by their role, and the fields that a record must have."""

    match: Mapping[str, Template]  # by the field's path
    placeholders: set[str]  # all that the lookup sends or compares
    identity: set[str]  # those that together name the operation
    account: set[str]  # a success that tests the lookup must have the same values for these
    undeclared: set[str]  # the columns that may differ between attempts, for all that the file says
    is_unique: bool  # `identity` is the operation id, or the file says that no other job has its values
    is_by_address: bool  # the URL or query names this operation alone
    is_vouched: bool  # the file says so, by match = "url" or "query"

    @classmethod
    def of(
        cls,
        source: Url | Query,
        match: Mapping[str, Template],
        *,
        same: set[str],
        unique: set[str],
        account: set[str],
        is_vouched: bool,
    ) -> Self:
        """Give each placeholder its role by its place, and by the file's lists. A column's name plays no part."""
        matched = {name for template in match.values() for name in template.placeholders}
        placeholders = source.placeholders | matched
        account = account | (placeholders & {"tenant_id"})
        if isinstance(source, Url) and source.of_request - account:  # then a column in a header is an account
            account |= placeholders - source.of_request - matched - same - {"operation_id"}
        naming = (matched if match else placeholders) - account
        identity = naming & {"operation_id"} or naming & unique or naming & same or naming
        undeclared = placeholders - same - account - {"operation_id"}
        is_by_id = source.url.ends_with("operation_id") if isinstance(source, Url) else "operation_id" in identity
        return cls(
            match=match,
            placeholders=placeholders,
            identity=identity,
            account=account | (undeclared - identity if len(identity) == 1 else undeclared),  # any may be one
            undeclared=undeclared,
            is_unique="operation_id" in identity or identity == unique - account,
            is_by_address=is_vouched or is_by_id,
            is_vouched=is_vouched,
        )

    def whose(self, record: Any, identifiers: Identifiers, *, is_listed: bool) -> Whose:
        """Return whose a record is. Another part names the operation, but differs in a further field of `match`."""
        if not self.match:
            may_be_parent = not self.is_vouched and (at(record, "object") or at(record, "resource")) in _PARENTS
            return "ours" if self.is_by_address and not (is_listed or may_be_parent) else "unmarked"
        if all(one.text(identifiers) in _texts(record, path, by_index=True) for path, one in self.match.items()):
            return "ours"
        fields = [(one, one.text(identifiers), _texts(record, path)) for path, one in self.match.items()]
        differing = [
            one for one, wanted, found in fields if found and not any(_is_form_of(text, wanted) for text in found)
        ]
        if any(self.identity & {*one.placeholders} for one in differing):
            return "another's"
        if any(self.identity & {*one.placeholders} for one, _, found in fields if not found):
            return "unmarked"
        return "another part" if differing else "nearly ours"

    def unmarked(self, record: Any, place: str = ".") -> Any:
        """Return a record without the fields that hold a row's values, so that none is taken for a status or an error."""
        if not isinstance(record, dict):
            return record
        marks = tuple(f".{path}" for path, template in self.match.items() if template.placeholders)
        kept = (name for name in record if isinstance(record[name], dict | list) or not (place + name).endswith(marks))
        return {name: self.unmarked(record[name], f"{place}{name}.") for name in kept}


def _texts(record: Any, path: str, *, by_index: bool = False) -> list[str]:
    """Return a record's values at a path. A field may be a list, as of tags."""
    found = values_at(record, path, by_index=by_index)
    if found == [None] and isinstance(record, dict):
        found = values_at(resource_in(record), path, by_index=by_index)
    return [str(one) for value in found for one in list_at(value) or [value] if type(one) in (str, int) and one != ""]


def _is_form_of(found: str, wanted: str) -> bool:
    """Return whether a target may have made one text of the other, by changing its case or cutting it short."""
    found, wanted = found.strip().casefold(), wanted.strip().casefold()
    return found == wanted or (len(found) > 15 and wanted.startswith(found))
