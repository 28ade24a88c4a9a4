"""The template context for revealed values, and for the requests that their reader may decide."""

import codecs
from dataclasses import dataclass
from typing import Any

from fencewatch.dashboard.pages.approvals.cards import cards_of
from fencewatch.dashboard.pages.common.context import PersonRequest
from fencewatch.dashboard.pages.inbox.payload_text import PAYLOAD_SHOWN
from fencewatch.dashboard.services.reveals import Part, Revealed
from fencewatch.workitems.queries.work.item import Item
from fencewatch.workitems.text.invisible import hidden_in
from fencewatch.workitems.text.readable import error_of, indented


@dataclass(frozen=True, kw_only=True, repr=False)  # a debug log may print the context
class Shown:
    """A revealed field as the page shows it."""

    field: str
    part: Part
    text: str | None = None
    to_copy: str = ""
    message: str = ""  # of an error
    layout: str = ""  # the text for reading: an error's trace as lines, or a payload indented
    is_cut: bool = False
    has_escapes: bool = False

    @property
    def is_block(self) -> bool:
        """True if the value gets the page's whole width."""
        return self.text is not None and (self.field in ("error", "payload") or "\n" in self.text)

    @property
    def is_changed(self) -> bool:
        """True if neither the message nor the layout is the text as it is stored."""
        return self.text not in (self.message, self.layout)


def revealed_context(request: PersonRequest, item: Item, found: Revealed) -> dict[str, Any]:
    """Return what an item's page adds after a reveal. Call this inside `operator_context`."""
    waiting = [one for one in item.requests if one.is_yours_to_decide]
    return {
        "revealed": shown_parts(found, item.fence, item.payload_hash),
        "cards": cards_of(waiting, user_id=request.person.user_id, at=item.at) if waiting else (),
    }


def shown_parts(found: Revealed, fence: int, payload_hash: str) -> list[Shown]:
    """Return the fields of a reveal. A payload is left out unless it is that of the item with this fence and hash."""
    return [_shown(name, part.as_of(fence, payload_hash)) for name, part in found.parts.items()]


def spelled_out(text: str) -> str:
    """Return a text with escapes for the characters that could hide or reorder others."""
    return "".join(map(_visible, text.replace("\r\n", "\n")))


def _shown(field: str, part: Part) -> Shown:
    """Cut a value, and spell out what could hide or reorder its text: other bytes than UTF-8, controls, bidi marks."""
    if part.value is None:
        return Shown(field=field, part=part)
    start, is_cut = part.value[:PAYLOAD_SHOWN], part.is_cut or len(part.value) > PAYLOAD_SHOWN
    decoded = codecs.getincrementaldecoder("utf-8")("backslashreplace").decode(start, final=not is_cut)
    text = spelled_out(decoded)
    message, layout = error_of(decoded, is_cut=is_cut) if field == "error" else ("", indented(decoded))
    has_escapes = text.count("\\") > start.count(b"\\")
    to_copy = decoded.replace("\0", "\\x00")
    return Shown(
        field=field,
        part=part,
        text=text,
        to_copy=to_copy,
        message=spelled_out(message),
        layout=spelled_out(layout),
        is_cut=is_cut,
        has_escapes=has_escapes,
    )


def _visible(character: str) -> str:
    is_plain = character in "\n\t" or (character.isprintable() and not hidden_in(character))
    return character if is_plain else ascii(character)[1:-1]
