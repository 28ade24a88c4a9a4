"""Recording of handler and reconciler errors. The database keeps the full text, and the log gets a masked copy.

Error messages often quote data. The log therefore masks the item's identifiers and payload values, in any letter case
and also when percent-encoded, JSON-escaped or Python-quoted. Fragments of long values are masked too, because libraries
truncate what they quote. Values of up to 3 characters stay, since masking every `1` and `EUR` would leave no message.
Words stay whole: the tenant `main` is not masked in "remaining".
"""

import inspect
import json
import logging
import re
import traceback
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from pathlib import PurePath
from typing import Any
from urllib.parse import quote, quote_plus

from django.db import DatabaseError, InterfaceError

from fencewatch.workitems import protocol
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs.payloads.argument_types import other_texts
from fencewatch.workitems.jobs.work import Work, kind_of
from fencewatch.workitems.text.control_characters import escaped

log = logging.getLogger(__name__)

MASK = "[masked]"
TEXT = 1_500  # characters of each message
CAUSES = 5  # the error itself and its causes
SHORTEST, PIECE = 4, 12  # characters
END = 6  # characters; a shorter prefix or suffix of a value could be any word
_SMALL, _CAPITAL = (
    "a-z\u00df-\u00f6\u00f8-\u024f\u03ac-\u03ce\u0430-\u045f",
    "A-Z\u00c0-\u00de\u0391-\u03a9\u0400-\u042f",
)
_ESCAPE = r"%[0-9A-Fa-f]{2}|\\(?:x[0-9a-f]{2}|u[0-9a-f]{4}|[nrt])"
# A word in Latin, Greek or Cyrillic letters. The letters of an escape are no part of it, and camelCase is two words.
_WORD = re.compile(f"{_ESCAPE}|([{_CAPITAL}]?[{_SMALL}]+|[{_CAPITAL}]+(?![{_SMALL}]))")


@dataclass(frozen=True, kw_only=True, slots=True)
class Raised:
    """One exception in a chain: its class name, the start of its message, and the line that raised it."""

    kind: str
    text: str
    line: str

    def __str__(self) -> str:
        return f"{self.kind}: {self.text[:TEXT]}".removesuffix(": ") + self.line


def keep(error: Exception, work: Work, code: object) -> None:
    """Log an error raised by `code` (a handler or reconciler), and store its text in the database if possible."""
    item, chain = show(work.claim.op_digest), causes(error, file=_file_of(code))
    log.warning("%s of %s raised %s", item, work.job.name, escaped(_for_log(chain, work)), exc_info=error)
    try:
        protocol.note_error(work.claim, kind=kind_of(error), text=text_of(chain), using=work.using)
    except (DatabaseError, InterfaceError) as fault:
        log.warning("could not record the error of %s", item, exc_info=fault)


def causes(error: BaseException, *, file: str = "") -> list[Raised]:
    """Return `error` and its chain of causes, each with its last traceback line in the source file `file`, if any."""
    chain: list[BaseException] = []
    cause: BaseException | None = error
    while cause is not None and len(chain) < CAUSES and not any(cause is known for known in chain):
        chain.append(cause)
        cause = cause.__cause__ or (None if cause.__suppress_context__ else cause.__context__)
    return [Raised(kind=type(raised).__name__, text=_text(raised), line=_line(raised, file)) for raised in chain]


def text_of(chain: Sequence[Raised]) -> str:
    """Format an exception chain for display."""
    return "\ncaused by ".join(str(raised) for raised in chain)


def masked(texts: Sequence[str], secrets: Iterable[str]) -> list[str]:
    """Return the first TEXT characters of each of `texts`, with all `secrets` masked for logging. Takes linear time."""
    lower = [_lower(text) for text in texts]
    shown = {
        text[at : at + size]
        for text in lower
        for size in range(SHORTEST, PIECE + 1)
        for at in range(len(text) - size + 1)
    }
    found = {piece for secret in secrets for form in _forms(secret) for piece in _pieces(form) if piece in shown}
    return [_without(found, text, low) for text, low in zip(texts, lower, strict=True)]


def _for_log(chain: Sequence[Raised], work: Work) -> str:
    try:
        function = getattr(work.job.handler, "function", None)
        typed = () if function is None else other_texts(function, work.payload)
        texts = masked([raised.text for raised in chain], [*work.secrets(), *typed])
    except Exception:  # noqa: BLE001 - without the payload, it is not known what to mask
        return f"{chain[0].kind}, whose message may quote a payload that cannot be read now"
    return text_of([replace(raised, text=text) for raised, text in zip(chain, texts, strict=True)])


def _without(found: set[str], text: str, lower: str) -> str:
    hidden = bytearray(len(text))
    for at in range(len(text)):
        for size in range(PIECE, SHORTEST - 1, -1):
            if lower[at : at + size] in found:
                end = min(at + size, len(text))
                hidden[at:end] = b"\1" * (end - at)
                break
    for word in _WORD.finditer(text):
        start, end = word.span()
        if word[1] and 0 < (count := hidden.count(1, start, end)) < end - start:
            # A few letters inside a word match by chance. A match that goes on beyond the word does not.
            goes_on = b"\1\1" in (hidden[max(start - 1, 0) : start + 1], hidden[end - 1 : end + 1])
            hidden[start:end] = bytes([goes_on or count >= PIECE]) * (end - start)
    parts = groupby(zip(text[:TEXT], hidden, strict=False), key=lambda sign: sign[1])
    return "".join(MASK if is_hidden else "".join(sign for sign, _ in signs) for is_hidden, signs in parts)


def _pieces(form: str) -> Iterator[str]:
    """Yield the substrings of a secret to search for in error messages, so that a truncated quote is masked too."""
    for at in (*range(0, len(form) - PIECE, SHORTEST), max(0, len(form) - PIECE)):
        yield form[at : at + PIECE]
    for size in range(END, min(PIECE, len(form))):
        yield form[:size]
        yield form[-size:]


def _forms(secret: str) -> set[str]:
    """Return the spellings in which an error may quote a secret (plain, escaped, URL-encoded), in lower case."""
    if secret.isascii() and secret.isalnum():  # no encoding changes such a text
        return {secret.lower()}
    in_bytes = secret.encode(errors="replace")
    forms = {
        *(secret, repr(secret)[1:-1], ascii(secret)[1:-1], repr(in_bytes)[2:-1]),
        *(json.dumps(secret)[1:-1], json.dumps(secret, ensure_ascii=False)[1:-1]),
        *(quote(in_bytes), quote(in_bytes, safe=""), quote_plus(in_bytes)),
    }
    return {_lower(form) for form in forms}


def _lower(text: str) -> str:
    """Lower-case a text while keeping its length. `str.lower` alone makes a few letters longer."""
    lower = text.lower()
    return lower if len(lower) == len(text) else "".join(sign.lower()[:1] for sign in text)


def _text(error: BaseException) -> str:
    """Return the first TEXT + PIECE characters of the error's message, as text that PostgreSQL can store."""
    try:
        text = str(error)[: TEXT + PIECE]
    except Exception:  # noqa: BLE001 - `__str__` is foreign code
        return "(no text)"
    return text.encode(errors="replace").decode().replace("\x00", "\ufffd")


def _line(error: BaseException, file: str) -> str:
    frames = [(frame.f_code, line) for frame, line in traceback.walk_tb(error.__traceback__)]
    own = [(code, line) for code, line in frames if code.co_filename == file] or frames
    return f"\n  {PurePath(own[-1][0].co_filename).name}:{own[-1][1]} in {own[-1][0].co_name}" if own else ""


def _file_of(code: Any) -> str:
    function = inspect.unwrap(getattr(code, "function", code))  # a task's handler does not wrap its function
    return getattr(getattr(function, "__code__", None), "co_filename", "")
