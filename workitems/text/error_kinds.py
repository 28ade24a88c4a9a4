"""Reduces another program's error text, which may quote a customer's data, to a kind that everybody may see.

A kind has only an exception's class, a status number, a library's error code, and words from this module. It decides
nothing, but a user can give all items of a kind one verdict. So a call that may have acted must not share a kind with a
bug or a refusal.
"""

import contextlib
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
# A pattern, without regard to case, for codes of which `plain_code` drops nothing. It is for SQL, and misses a few.
WHOLE_CODE = rf"^(?:(?:{'|'.join(_PREFIXES)}):)*(?:[a-z_.-]+(?:::[a-z_]+)*|{_NUMBERED.pattern})$"

_PATH = r"(?:[\w<>]{1,60}(?:\.|::|\\)){0,12}"
_NAME = r"(?:[A-Z][a-z]{0,20}+[0-9]?+){1,12}?"
_ENDINGS = "Error|Exception|Timeout|Failure|Fault|Violation|Exceeded|Refused|Denied|Invalid|NotFound|DoesNotExist"
_CLASS = re.compile(rf"(?:^|: | \(|#<|\" ){_PATH}({_NAME}(?:{_ENDINGS}))(?=$|[:()]| [\[(-])", re.ASCII)
_RAISED = re.compile(rf"{_PATH}(_?{_NAME})(?=$|: )", re.ASCII)
_PYTHON_FRAMES = re.compile(r'^  File ".*\n(?:  .*(?:\n|$))*+', re.MULTILINE)
# The frames of Java and Node, of Python's groups, of PHP, and of Ruby, Go and Elixir. Then PHP's place, and URLs.
_STACK_OR_URL = re.compile(
    r"^[ \t]++(?:at |from |\| {3}).*|^#[0-9]++ .*|^\S{0,300}?:[0-9]++:in .*|^[ \t]++.{0,300}?\.(?:go|exs?|erl):[0-9].*"
    r'| in /\S++|\bhttps?://[^\s"]+',
    re.MULTILINE,
)
_ATOM = re.compile(r"\{:error, :([a-z_]{1,40})\}|\breason: :([a-z_]{1,40})\b")  # Elixir's error codes
# A `code` may also be a coupon's or a customer's, so it needs a word that tells of an error.
_OWN_CODE = re.compile(
    r"(?=(?:.*_)?(?:err|error|invalid|incorrect|missing|required|declined|denied|expired|failed|exceeded|insufficient"
    r"|not|too|disputed)(?:_|$))[a-z]{1,20}(?:_[a-z]{1,20}){1,5}",
    re.IGNORECASE | re.ASCII,
)
_ELEMENT = re.compile(r'"((?:[^"\\]|\\.)*+)"?|([^,{}"]+)', re.DOTALL)
_MEMBER = re.compile(r'"(\w+)" ?: ?(?:"((?:[^"\\]|\\.)*+)|([0-9]+))')
_TEXT_MEMBERS = (
    *("traceback", "name", "class", "type", "exception", "exceptionclass", "exceptiontype", "errorclass", "errortype"),
    *("stack", "message", "exceptionmessage", "errormessage", "error", "value", "reason", "detail", "code"),
)

# A number alone may be an order's, so it needs a word beside it.
_PHRASES = (f"{one.value}(?=:? \\(?{one.phrase})" for one in HTTPStatus if one >= 400)
_STATUS = re.compile(
    r"(?i:(?:\bhttp(?:/[0-9.]+|[ _]?error)?|status(?:[ _]?code)?"
    r"|\b(?:responded|answered|replied|returned(?! [0-9]+ (?!for|from)[a-z]))(?: with)?"
    r"|\b(?:response|error)(?: code)?|\bresulted in a))[ :=_('`]{0,3}([45][0-9]{2})(?![0-9a-zA-Z]|[.,][0-9])"
    rf"|\b({'|'.join(_PHRASES)}|[45][0-9]{{2}}(?= (?:Client|Server) Error)|(?:429|50[234])(?= from ))"
    r"|(?:^|(?:Error|Exception): \(?)(429|50[0234])\b"
)
_SMTP_STATUS = re.compile(
    r"(?i:\bsmtp[a-z]{0,30}(?: error| code| status)?)[ :(]{1,3}([45][0-9]{2})\b|\b([45][0-9]{2})[ -][45]\.[0-9]\.[0-9]"
)
_ALREADY_DONE = r"already.(?:been.)?(?:refunded|captured|paid|sent|processed|charged(?!.back))"
_CONNECT_TIMEOUT = r"connect.?(?:timed?.?out(?!=)|etimedout)|opentimeout|dial tcp[^\n]{0,200}?timeout"
_LATE_TIMEOUT = r"(?:read|write|operation).?timed?.?out(?!=)|deadline"
_BARE_TIMEOUT = r"(?:[\w.]{1,60}: )?(?:timed out|etimedout)"
# These divide one class. After the first group a call may have acted, so it outweighs the second anywhere in a chain.
_DOUBTFUL = {
    "HTTP 502": r"bad gateway",
    "HTTP 503": r"service unavailable",
    "HTTP 504": r"gateway time-?out",
    "timeout": r"timed?[ _-]?out(?!=)|deadline.?exceeded",
    "connection lost": (
        r"connection.?(?:was )?(?:[a-z]{1,12}ly )?(?:reset|closed|aborted|lost|broken|terminated)|econnreset|\bepipe"
        r"|broken pipe|lost connection|closed network connection|premature close|stream (?:error|was reset|has been abort)"
        r"|socket (?:hang up|closed)|other side closed|und_err_socket|reason: :closed|\{:error, :closed\}"
        r"|(?:server|remote end) (?:closed|disconnected)|empty reply|failed to respond|incomplete.?read"
        r"|(?:: |unexpected )eof\b|end of (?:file reached|file from server|stream)|ended prematurely|goaway"
        r"|curl error (?:18|52|55|56)\b|^(?:[a-z]{0,20}error: )?(?:terminated|aborted)$"
    ),
    "server error": r"internal (?:server )?error|unknown error occurred|something went wrong",
    "worker lost": r"stuck job rescued",
}
_HARMLESS = {
    "rate limit": r"rate.?limit|too many requests|throttl",
    "connection refused": r"connection.?refused|econnrefused|curl error 7\b",
    "host not found": (
        r"\benotfound|eai_again|getaddrinfo|no such host|name resolution|service not known|nxdomain|(?:not|failed to) resolve"
    ),
    "certificate error": r"\bx509: |certificate.verify.failed|self.signed.cert|certificate has expired",
}
_WITHOUT_CAUSE = {"network error": r"fetch failed|connection to stripe"}  # it does not say whether the call arrived
_WITHOUT_CLASS = {
    "deadlock": r"deadlock",
    "out of memory": r"out of memory",
    "null pointer": r"nil pointer|\bfor nil\b|properties of (?:undefined|null)",
    "duplicate key": r"duplicate key",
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
        return ", ".join((shared, *(part for part in found if _adds_to(shared, part))))[:180]
    if not code and not (error and error.strip() not in ("", "null", "{}", "[]")):
        return None
    return ", ".join(_parts(error or "") or _parts(code or "")) or OTHER


def plain_code(code: str | None) -> str | None:
    """Return a row's outcome code without any free text or id, and without the kind that `shown_code` would add."""
    prefix, _, rest = (code or "").partition(":")
    if prefix in _PREFIXES:
        return ":".join(filter(None, (prefix, plain_code(rest))))
    return _without_id(code or "") or None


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
    error = _last_attempt(error.strip("\r\n"))
    texts, causes = _texts(error)
    headlines = [_headline(text) for text in texts]
    name = next((name for name, _ in headlines if name not in ("", "Exception", "Error")), "")[:60]
    message = _STACK_OR_URL.sub("", "\n".join(line for _, line in headlines))
    chain = [_STACK_OR_URL.sub("", _PYTHON_FRAMES.sub("", text))[:4000] for text in (*texts, *causes)]
    problem = (
        _of_call([message, *(line for text in chain for line in text.splitlines() if line.strip())][:100])
        or _own_code(error, message)
        or _first({} if name or has_code else _WITHOUT_CLASS, message)
    )
    return [part for part in (name, problem) if part and (part is name or _adds_to(name, part))]


def _adds_to(name: str, part: str) -> bool:
    """Return whether a part of a kind says more than a class or a code. A plain timeout may have come after the call."""
    return _letters(part) not in _letters(name) or (
        part == "timeout" and bool(re.search(_CONNECT_TIMEOUT, name.lower()))
    )


def _of_call(lines: list[str]) -> str:
    """Return what became of a call, by the lines of an error and its causes. The first doubtful one decides."""
    whole = "\n".join(lines).lower()
    found = [kind for kind in map(_of_line, lines) if kind]
    # Libraries wrap a bare "timed out" in the error that says when it happened.
    timeouts = [line for line in whole.splitlines() if re.search(_DOUBTFUL["timeout"], line)]
    told = [line for line in timeouts if not re.fullmatch(_BARE_TIMEOUT, line.strip())]
    if told and all(re.search(_CONNECT_TIMEOUT, line) and not re.search(_LATE_TIMEOUT, line) for line in told):
        found = ["connect timeout" if kind == "timeout" else kind for kind in found]
    doubtful = [kind for kind in found if kind in (*_DOUBTFUL, "already done") or kind.startswith("HTTP 5")]
    return next(iter(doubtful or found), "") or _first(_WITHOUT_CAUSE, whole)


def _of_line(text: str) -> str:
    if re.search(_ALREADY_DONE, text.lower()):
        return "already done"
    for protocol, pattern in (("SMTP", _SMTP_STATUS), ("HTTP", _STATUS)):
        if status := pattern.search(text):
            number = "".join(status.groups(""))
            is_lost = not number.startswith("5") and re.search(_DOUBTFUL["connection lost"], text.lower())
            return "connection lost" if is_lost else f"{protocol} {number}"
    return _first(_DOUBTFUL | _HARMLESS, text)


def _own_code(error: str, message: str) -> str:
    """Return a library's error code: an atom of Elixir's, or the `code` of an error in JSON. A nested one may be data."""
    if atom := _ATOM.search(message):
        return atom[1] or atom[2]
    with contextlib.suppress(ValueError, RecursionError, LookupError, TypeError):
        code = json.loads(error)["code"]
        return code if _OWN_CODE.fullmatch(code) else ""
    return ""


def _first(kinds: dict[str, str], text: str) -> str:
    lower = text.lower()
    return next((kind for kind, pattern in kinds.items() if re.search(pattern, lower, re.MULTILINE)), "")


def _texts(error: str) -> tuple[list[str], list[str]]:
    """Return the texts that describe an error, and those of its causes. JSON may be cut, and may hold a whole request."""
    start, _, end = error.partition(CUT)
    is_json = re.match(r'\[?\s*\{\s*"', error)
    if frames := _PYTHON_FRAMES.search(_unescaped(end) if is_json else end):
        return [frames.string[frames.start() :]], [] if error.startswith("[") else [_unescaped(start)]
    if not is_json:
        return [start], [end.partition("\n")[2]]
    is_list = error.startswith("[")  # it is cut, and its last attempt counts
    found = _MEMBER.findall(end)[::-1] if is_list else _MEMBER.findall(start) + _MEMBER.findall(end)
    members = defaultdict(list)
    for name, text, number in found:
        members[_letters(name)].append(_unescaped(text) or number)
    statuses = [f"status {one}" for name in ("httpstatuscode", "statuscode", "status") for one in members[name][:1]]
    causes = [] if is_list else [text for name in ("name", "message", "code") for text in members[name][1:10]]
    return [text for name in _TEXT_MEMBERS for text in members[name][:1]] + statuses, causes


def _unescaped(text: str) -> str:
    return text.replace("\\n", "\n").replace('\\"', '"')


def _last_attempt(error: str) -> str:
    """Unwrap a JSON string, and the last entry of a JSON list or of an SQL array."""
    try:
        value = json.loads(error)
    except ValueError, RecursionError:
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
