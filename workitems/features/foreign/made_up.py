"""Makes up the id of a job that never ran. It has the form of a real one, so that a right lookup accepts it."""

import json
import re
import secrets
import string
from typing import Any

_DATE = re.compile(r"\d{4}-(0[1-9]|1[0-2])(-\d\d([T ]\d\d:.*)?)?")
_TOKEN_END = re.compile(r"[0-9A-Za-z]{8}\Z")
_NUMBER = re.compile(r"[0-9]+")
_LONGEST_INTEGER = 10  # digits. A number that is no longer may be stored in 32 bits


def unlike(value: str) -> str:
    """Return a random value of the same form: JSON of the same shape, a number, a UUID, a date or text."""
    try:
        if value.lstrip().startswith(("{", "[")):
            return json.dumps(_unlike_json(json.loads(value)))
    except ValueError, RecursionError:
        pass  # text that only begins like JSON, such as an array of PostgreSQL
    return _unlike_text(value)


def _unlike_json(value: Any) -> Any:
    match value:
        case dict():
            return {name: _unlike_json(inner) for name, inner in value.items()}
        case list():
            return [_unlike_json(inner) for inner in value]
        case str():
            return unlike(value)
        case int() if not isinstance(value, bool):
            return int(_unlike_number(str(value)))
    return value


def _unlike_text(value: str) -> str:
    if value in ("", "true", "false"):
        return value
    if _DATE.fullmatch(value):
        return f"{1904 + 4 * secrets.randbelow(16)}{value[4:]}"  # a leap year has each day
    if _TOKEN_END.search(value) and not value.isdecimal():
        return _with_other_end(value)
    if numbers := list(_NUMBER.finditer(value)):
        last = numbers[-1]
        return value[: last.start()] + _unlike_number(last[0]) + value[last.end() :]
    return value + _with_other_end("a" * 8)


def _unlike_number(digits: str) -> str:
    if len(digits) > _LONGEST_INTEGER:
        return _with_other_end(digits)
    return str(2_000_000_000 + secrets.randbelow(100_000_000))


def _with_other_end(token: str) -> str:
    """Draw a token's last eight characters anew. The letters a to f are valid in hex, base 32 and base 62 alike."""
    kinds = [string.digits if one.isdecimal() else "ABCDEF" if one.isupper() else "abcdef" for one in token[-8:]]
    return token[:-8] + "".join(map(secrets.choice, kinds))
