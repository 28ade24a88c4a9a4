"""Binary query parameters. psycopg's own encoding of a list takes five times as long as that of these classes."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from struct import Struct
from typing import Any

import psycopg
from django.db import connections
from django.db.backends.utils import CursorWrapper
from psycopg.adapt import Dumper
from psycopg.postgres import types
from psycopg.pq import Format

_HEADER = Struct("!iiIii")  # dimensions, whether there are nulls, the elements' type, their number, the first index
_LENGTH = Struct("!i")
_TEXT, _BYTEA = types["text"], types["bytea"]


class TextArray(list[str]):
    """A parameter of the type `text[]`, without nulls."""


class ByteaArray(list[bytes]):
    """A parameter of the type `bytea[]`, without nulls."""


def unless_all_none[Value](values: list[Value | None]) -> list[Value | None] | None:
    """Return the list, or None if it holds nothing else. `unnest` pads a null array with nulls."""
    return None if values.count(None) == len(values) else values


@contextmanager
def binary_cursor(using: str) -> Iterator[CursorWrapper]:
    """Yield a cursor that binds `%b` parameters in binary. Django's inlines them as text, which is slow."""
    connection: Any = connections[using]
    with connection.cursor() as plain, connection.make_cursor(psycopg.Cursor(plain.connection)) as cursor:
        cursor.adapters.register_dumper(TextArray, _TextArrayDumper)
        cursor.adapters.register_dumper(ByteaArray, _ByteaArrayDumper)
        yield cursor


class _TextArrayDumper(Dumper):
    format, oid = Format.BINARY, _TEXT.array_oid

    def dump(self, obj: TextArray) -> bytes:
        return _array(_TEXT.oid, [text.encode() for text in obj])  # Django's connections always use UTF-8


class _ByteaArrayDumper(Dumper):
    format, oid = Format.BINARY, _BYTEA.array_oid

    def dump(self, obj: ByteaArray) -> bytes:
        return _array(_BYTEA.oid, obj)


def _array(oid: int, elements: Sequence[bytes]) -> bytes:
    parts = [_HEADER.pack(1, 0, oid, len(elements), 1)] * (1 + 2 * len(elements))
    parts[1::2] = map(_LENGTH.pack, map(len, elements))
    parts[2::2] = elements
    return b"".join(parts)
