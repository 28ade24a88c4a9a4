"""Reduces another program's error text, which may quote a customer's data, to a kind that everybody may see.

A kind has only an exception's class, a status number, and words from this module. It groups and labels items, and
decides nothing.
"""

import itertools
import json
import re
from collections import defaultdict
from http import HTTPStatus

from fencewatch.workitems.states import GAVE_UP

OTHER = "other error"
NO_CODE = "-"  # represents a missing outcome code in URLs

CUT = "\0"  # stands for the middle of a long error

_PREFIXES = (GAVE_UP, "ambiguous", "contested")
_TOKEN = re.compile(r"[\w\u00c0-\u024f.:-]{1,100}", re.ASCII)  # Latin, because other scripts may need no spaces
_WORD = re.compile(
    r"[^\W\d]*+(?:[0-9][^\W\d]++)?|(?i:urllib3|psycopg2|boto3|oauth2|sha256|base64|x509|utf8|md5|s3|v[0-9])"
)
# Nothing in its form tells ORA-00060 from INV-10234, so a number stays only beside a word that is known.
_NUMBERED = re.compile(
    r"(?:[a-z]{0,2}|(?:ora|pg|err|exit|smtp|sqlstate|stripe|twilio|adyen|upstream|refused)[_.-]?)"
    r"(?:[0-9]{1,5}|[0-9]{2}P[0-9]{2}|[245]\.[0-9]\.[0-9]{1,2})"
    r"|[a-z_.-]*(?:(?:http|smtp|status|code|error|errno)[_.-]?[0-9]{1,5}|[_.-](?:429|50[0234]))[a-z_.-]*",
    re.IGNORECASE,
)

_PATH = r"(?:[\w<>]{1,60}(?:\.|::|\\)){0,12}"
_NAME = r"(?:[A-Z][a-z]{0,20}+[0-9]?+){1,12}?"
_ENDINGS = "Error|Exception|Timeout|Failure|Fault|Violation|Exceeded|Refused|Denied|Invalid|NotFound|DoesNotExist"
_CLASS = re.compile(rf"(?:^|: | \(|#<|\" ){_PATH}({_NAME}(?:{_ENDINGS}))(?=$|[:()]| [\[(-])", re.ASCII)
_RAISED = re.compile(rf"{_PATH}(_?{_NAME})(?=$|: )", re.ASCII)
_PYTHON_FRAMES = re.compile(r'^  File ".*\n(?:  .*(?:\n|$))*+', re.MULTILINE)
_STACK_OR_URL = re.compile(r"^[ \t]++(?:at |from |\| {3}).*|\bhttps?://\S+", re.MULTILINE)
_ELEMENT = re.compile(r'"((?:[^"\\]|\\.)*+)"?|([^,{}"]+)', re.DOTALL)
_MEMBER = re.compile(r'"(\w+)" ?: ?(?:"((?:[^"\\]|\\.)*+)|([0-9]+))')
_TEXT_MEMBERS = (
    *("traceback", "name", "class", "type", "exception", "exceptiontype", "errorclass", "errortype"),
    *("stack", "message", "exceptionmessage", "errormessage", "error", "value", "reason", "detail", "code"),
)

# A number alone may be an order's, so it needs a word beside it.
_PHRASES = (f"{one.value}(?=:? \\(?{one.phrase})" for one in HTTPStatus if one >= 400)
_STATUS = re.compile(
    r"(?i:(?:\bhttp(?:/[0-9.]+|[ _]?error)?|status(?:[ _]?code)?"
    r"|\b(?:responded|answered|replied|returned(?! [0-9]+ (?!for|from)[a-z]))(?: with)?"
    r"|\b(?:response|error)(?: code)?))[ :=_(']{0,3}([45][0-9]{2})(?![0-9a-zA-Z]|[.,][0-9])"
    rf"|\b({'|'.join(_PHRASES)}|[45][0-9]{{2}}(?= (?:Client|Server) Error)|(?:429|50[234])(?= from ))"
    r"|(?:^|(?:Error|Exception): \(?)(429|50[0234])\b"
)
_SMTP_STATUS = re.compile(
    r"(?i:\bsmtp[a-z]{0,30}(?: error| code| status)?)[ :(]{1,3}([45][0-9]{2})\b|\b([45][0-9]{2})[ -][45]\.[0-9]\.[0-9]"
)
# These divide one class. The last two suggest that no call arrived, so the others go first.
_OF_CALLS = {
    "HTTP 502": r"bad gateway",
    "HTTP 503": r"service unavailable",
    "HTTP 504": r"gateway time-?out",
    "timeout": r"timed?[ _-]?out(?!=)|deadline.?exceeded",
    "connection lost": r"connection.?(?:was )?(?:reset|closed|aborted|lost)|econnreset|broken pipe|socket hang up",
    "rate limit": r"rate.?limit|too many requests|throttl",
    "connection refused": r"connection.?refused|econnrefused",
    "host not found": r"\benotfound|eai_again|getaddrinfo|no such host|name resolution|service not known",
}
_WITHOUT_CLASS = {
    "deadlock": r"deadlock",
    "out of memory": r"out of memory",
    "access denied": r"unauthori[sz]ed|forbidden|(?:permission|access) denied",
    "declined": r"declined|insufficient.funds",
    "not found": r"not.found|does not exist|no such",
    "invalid input": r"\b(?:invalid|bad|malformed|missing|unsupported|validation)",
}


def shown_code(code: str | None, error: str | None = None, *, is_declared: bool = False) -> str | None:
    """Return a row's outcome code as pages show it: with the kind of its `error`, and with a kind for any free text.

    `is_declared` says that the code is a constant of the profile's, and so no row's data.
    """
    prefix, _, rest = (code or "").partition(":")
    if prefix in _PREFIXES:
        return ":".join(filter(None, (prefix, shown_code(rest, error, is_declared=is_declared))))
    if code and (shared := code if is_declared else _without_id(code)):
        found = _parts(error or (code if shared != code else ""), has_code=True)
        return ", ".join((shared, *(part for part in found if _letters(part) not in _letters(shared))))[:180]
    if not code and not (error and error.strip() not in ("", "null", "{}", "[]")):
        return None
    return ", ".join(_parts(error or "") or _parts(code or "")) or OTHER


def is_token(code: str) -> bool:
    """Return whether an outcome code is a single word. It may still hold an id."""
    return bool(_TOKEN.fullmatch(code))


def without_text(code: str) -> str:
    """Return an outcome code, or its kind if another program has written a sentence there."""
    return code if is_token(code) else shown_code(code) or ""


def _without_id(code: str) -> str:
    """Return the start of a code that many rows can share: `bad_currency` of `bad_currency_4711`. A sentence has none."""
    start = re.split("(?<!:):(?!:|[a-z]+_[a-z_]+$)", code)[0] if is_token(code) else ""
    if _NUMBERED.fullmatch(start):
        return start
    parts = itertools.takewhile(lambda part: _WORD.fullmatch(part.lstrip("_.:-")), re.split("(?=[_.:-])", start))
    return "".join(parts)


def _letters(text: str) -> str:
    return re.sub(r"[\W_]", "", text.lower())


def _parts(error: str, *, has_code: bool = False) -> list[str]:
    """Return the exception's class and what went wrong, as far as each is recognised."""
    texts = _texts(error.strip("\r\n"))
    headlines = [_headline(text) for text in texts]
    name = next((name for name, _ in headlines if name not in ("", "Exception", "Error")), "")[:60]
    message = _STACK_OR_URL.sub("", "\n".join(line for _, line in headlines))
    with_causes = _STACK_OR_URL.sub("", _PYTHON_FRAMES.sub("", "\n".join(texts)))[:2000]
    problem = _of_call(message) or _of_call(with_causes) or _first({} if name or has_code else _WITHOUT_CLASS, message)
    return [name] * bool(name) + [problem] * (_letters(problem) not in _letters(name))


def _of_call(text: str) -> str:
    for protocol, pattern in (("SMTP", _SMTP_STATUS), ("HTTP", _STATUS)):
        if status := pattern.search(text):
            return f"{protocol} {''.join(status.groups(''))}"
    return _first(_OF_CALLS, text)


def _first(kinds: dict[str, str], text: str) -> str:
    lower = text.lower()
    return next((kind for kind, pattern in kinds.items() if re.search(pattern, lower)), "")


def _texts(error: str) -> list[str]:
    """Return the texts that describe an error. JSON may be cut, and its other members may hold the whole request."""
    error = _last_attempt(error)
    start, _, end = error.partition(CUT)
    is_json = re.match(r'\[?\s*\{\s*"', error)
    if frames := _PYTHON_FRAMES.search(_unescaped(end) if is_json else end):
        return [frames.string[frames.start() :]]
    if not is_json:
        return [start]
    is_list = error.startswith("[")  # it is cut, and its last attempt counts
    found = _MEMBER.findall(end)[::-1] if is_list else _MEMBER.findall(start) + _MEMBER.findall(end)
    members = defaultdict(list)
    for name, text, number in found:
        members[_letters(name)].append(_unescaped(text) or number)
    statuses = [f"status {one}" for name in ("httpstatuscode", "statuscode", "status") for one in members[name][:1]]
    return [text for name in _TEXT_MEMBERS for text in members[name][:1]] + statuses


def _unescaped(text: str) -> str:
    return text.replace("\\n", "\n").replace('\\"', '"')


def _last_attempt(error: str) -> str:
    """Unwrap a JSON string, and the last entry of a JSON list or of an SQL array."""
    try:
        value = json.loads(error)
    except (ValueError, RecursionError):
        is_array = error.startswith("{") and error.endswith("}") and CUT not in error and not _MEMBER.search(error)
        entries = _ELEMENT.findall(error) if is_array else []
        return re.sub(r"\\(.)", r"\1", "".join(entries[-1])) if entries else error
    last = value[-1] if isinstance(value, list) and value else value
    return last if isinstance(last, str) else json.dumps(last)


def _headline(text: str) -> tuple[str, str]:
    """Return the exception's class or "", and the line that has its message. The lines of a stack quote code."""
    *before, last = _PYTHON_FRAMES.split(text)
    line = last.partition("\n")[0].strip()[:500]
    found = _RAISED.match(line) if before else _CLASS.search(line)
    return found[1] if found else "", line
