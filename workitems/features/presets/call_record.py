"""The record of a preset's call, which is stored with the provider's reference for the lookups that follow."""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, fields
from typing import Self

from fencewatch.workitems.features.presets.operations import UNSEEN

OF_LOOKUP = "fencewatch.call"
"""The extension of a lookup's httpx.Response that holds the record, so that the classifier knows what was asked for."""

OF_OWN_LOOKUP = "fencewatch.own_lookup"
"""The extension that marks the response to the project's own `look_up`, at a path that the preset does not know."""


@dataclass(frozen=True, kw_only=True, slots=True)
class CallRecord:
    """The request, first status and account headers of one API call. It stores no verdict, so the table may change."""

    request: str | None  # as in the preset's table, such as "POST /v1/invoices/{id}/pay"; None: it is not in there
    status: str  # in the call's own reply; outside the table, the kind of its outcome
    headers: Mapping[str, str]  # those that name the account
    reference: str = ""

    @property
    def is_unseen(self) -> bool:
        """Return whether only the kind of object is known, because an SDK has hidden the request."""
        return (self.request or "").startswith(UNSEEN)

    def as_json(self) -> str:
        """Return the record as it is stored."""
        return json.dumps(asdict(self))

    @classmethod
    def of_json(cls, text: str) -> Self:
        """Read a stored record, without the members that a later release has added."""
        stored = json.loads(text)
        return cls(**{field.name: stored[field.name] for field in fields(cls)})
