"""Reduces another program's error text, which may quote a customer's data, to a kind that everybody may see.

A kind has only an exception's class, a status number, and words from this module. It groups and labels items, and
decides nothing.
"""

import contextlib
import json
import re
from collections import defaultdict
from http import HTTPStatus

from fencewatch.workitems.states import GAVE_UP

OTHER = "other error"
NO_CODE = "-"  # represents a missing outcome code in URLs

_TOKEN = re.compile(r"[\w.:-]{1,100}", re.ASCII)
_CODE_PART = re.compile(r"[A-Za-z]{0,60}|[A-Za-z]{1,30}[0-9][A-Za-z]{0,30}|[A-Z]{1,3}[0-9]{1,4}|[2-5]xx")
_CODE_NUMBER = re.compile(
    r"(?:^|(?<![a-z])(?:http|smtp|status|code|error|err|errno|exit|refused)[_.:-]?)[0-9]{1,5}(?![0-9])"
    r"|[_.:-](?:429|50[0234])$",
    re.IGNORECASE,
)

_PATH = r"(?:[\w<>]{1,60}(?:\.|::|\\)){0,12}"
_NAME = r"(?:[A-Z][a-z]{0,20}+[0-9]?+){1,12}?"
_ENDINGS = "Error|Exception|Timeout|Failure|Fault|Violation|Exceeded|Refused|Denied|Invalid|NotFound|DoesNotExist"
_CLASS = re.compile(rf"(?:^|: |\*\* \(|#<){_PATH}({_NAME}(?:{_ENDINGS}))(?=$|[:()]| [\[(-])", re.ASCII)
_RAISED = re.compile(rf"{_PATH}(_?{_NAME})(?=$|: )", re.ASCII)
_PYTHON_FRAMES = re.compile(r'^  File ".*\n(?:  .*(?:\n|$))*+', re.MULTILINE)
_MEMBER = re.compile(r'"(\w+)": ?(?:"((?:[^"\\]|\\.)*+)|([0-9]+))')
_TEXT_MEMBERS = (
    *("traceback", "name", "class", "type", "exception", "exceptiontype", "errorclass", "errortype"),
    *("stack", "message", "exceptionmessage", "errormessage", "error", "value", "reason", "code"),
)

# A number alone may be an order's, so it needs a word beside it.
_PHRASES = (f"{one.value}(?=:? \\(?{one.phrase})" for one in HTTPStatus if one >= 400)
_STATUS = re.compile(
    r"(?i:(?:\bhttp(?:/[0-9.]+|[ _]?error)?|status(?:[ _]?code)?|\b(?:responded|answered|replied|returned)(?: with)?"
    r"|\b(?:response|error)(?: code)?))[ :=_(']{0,3}([45][0-9]{2})(?![0-9a-zA-Z]|[.,][0-9])"
    rf"|\b({'|'.join(_PHRASES)}|[45][0-9]{{2}}(?= (?:Client|Server) Error)|(?:429|50[0234])(?= from ))"
    r"|^(429|50[0234])\b"
)
# These divide one class, because they differ in whether the call may have arrived.
_OF_CALLS = {
    "HTTP 502": r"bad gateway",
    "HTTP 503": r"service unavailable",
    "HTTP 504": r"gateway time-?out",
    "connection refused": r"connection refused|econnrefused",
    "host not found": r"enotfound|eai_again|getaddrinfo|no such host|name resolution|service not known",
    "timeout": r"timed?[ _-]?out(?!=)|deadline exceeded",
    "connection lost": r"connection (?:was )?(?:reset|closed|aborted|lost)|econnreset|broken pipe|socket hang up",
}
_WITHOUT_CLASS = {
    "rate limit": r"rate.?limit|too many requests|throttl",
    "deadlock": r"deadlock",
    "out of memory": r"out of memory",
    "access denied": r"unauthori[sz]ed|forbidden|(?:permission|access) denied",
    "declined": r"declined|insufficient.funds",
    "not found": r"not.found|does not exist|no such",
    "invalid input": r"\b(?:invalid|bad|malformed|missing|unsupported|validation)",
}


def shown_code(code: str | None, error: str | None = None) -> str | None:
    """Return a row's outcome code as pages show it: with the kind of its `error`, and with a kind for any free text."""
    if code and code.partition(":")[0] == GAVE_UP:
        return ":".join(filter(None, (GAVE_UP, shown_code(code.partition(":")[2], error))))
    if code and _is_code(code):
        more = [part for part in _parts(error or "") if _letters(part) not in _letters(code)]
        return ", ".join((code, *more))[:180]
    if not code and not (error and error.strip() not in ("", "null", "{}", "[]")):
        return None
    return ", ".join(_parts(error or "") or _parts(code or "")) or OTHER


def is_token(code: str) -> bool:
    """Return whether an outcome code is a single word. It may still hold an id."""
    return bool(_TOKEN.fullmatch(code))


def without_text(code: str) -> str:
    """Return an outcome code, or its kind if another program has written a sentence there."""
    is_fit = is_token(code) or code.startswith(("ambiguous:", "contested:"))
    return code if is_fit else shown_code(code) or ""


def _is_code(text: str) -> bool:
    """Return whether many rows can share this text, as `card_declined` or `http_502`, and unlike `order_4711`."""
    return is_token(text) and all(map(_CODE_PART.fullmatch, re.split("[_.:-]", _CODE_NUMBER.sub("", text))))


def _letters(text: str) -> str:
    return re.sub(r"[\W_]", "", text.lower())


def _parts(error: str) -> list[str]:
    """Return the exception's class and what went wrong, as far as each is recognised."""
    headlines = [_headline(text) for text in _texts(error.strip())]
    name = next((name for name, _ in headlines if name not in ("", "Exception", "Error")), "")[:60]
    message = "\n".join(line for _, line in headlines)
    if status := _STATUS.search(message):
        problem = f"{'SMTP' if 'smtp' in message.lower() else 'HTTP'} {''.join(status.groups(''))}"
    else:
        known = _OF_CALLS if name else _OF_CALLS | _WITHOUT_CLASS
        problem = next((kind for kind, pattern in known.items() if re.search(pattern, message, re.IGNORECASE)), "")
    return [name] * bool(name) + [problem] * (_letters(problem) not in _letters(name))


def _texts(error: str) -> list[str]:
    """Return the texts that describe an error. JSON may be cut, and its other members may hold the whole request."""
    with contextlib.suppress(ValueError, RecursionError):
        match json.loads(error):
            case str(text) | [*_, str(text)]:
                return [text]
            case [*_, last]:  # one entry for each attempt
                error = json.dumps(last)
    if not error.startswith(('{"', '[{"')):
        return [error]
    members = defaultdict(list)
    for name, text, number in _MEMBER.findall(error):
        members[_letters(name)].append(text.replace("\\n", "\n").replace('\\"', '"') or number)
    statuses = [f"status {one}" for one in (*members["statuscode"], *members["status"])]
    return [text for name in _TEXT_MEMBERS for text in members[name][:1]] + statuses


def _headline(text: str) -> tuple[str, str]:
    """Return the exception's class or "", and the line that has its message. The lines of a stack quote code."""
    *before, last = _PYTHON_FRAMES.split(text)
    line = last.partition("\n")[0].strip()[:500]
    found = _RAISED.match(line) if before else _CLASS.search(line)
    return found[1] if found else "", line
