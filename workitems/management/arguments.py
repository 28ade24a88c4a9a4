"""Validation of command-line arguments, which may have been pasted with invisible characters."""

from argparse import ArgumentTypeError
from collections.abc import Iterator, Sequence
from typing import Any
from uuid import UUID

from django.core.management.base import CommandError

from fencewatch.workitems.text.invisible import hidden_in, plain


def pasted_uuid(text: str) -> UUID:
    """Parse the UUID of a batch, a request or an erasure, ignoring invisible characters."""
    try:
        return UUID(plain(text))
    except ValueError:
        raise ArgumentTypeError("this is not a UUID, such as 3f2a8c1e-5b7d-4e90-a6c4-1d2e3f405162") from None


def new_name(text: str) -> str:
    """Validate a new tenant's id. Invisible characters or outer spaces would make it look like another id."""
    if hidden := hidden_in(text):
        raise ArgumentTypeError(f"it has {hidden}. Type it again")
    if text != text.strip():
        raise ArgumentTypeError("it begins or ends with a space. Type it again")
    return text


def required_reason(options: dict[str, Any]) -> str:
    """Return the value of --reason. Raise CommandError if it is blank."""
    if not options["reason"].strip():
        raise CommandError("enter a reason.")
    return str(options["reason"])


def hidden_characters(arguments: Sequence[str]) -> Iterator[str]:
    """Yield a warning for each command-line argument that contains an invisible character.

    The character is not removed, because it may really be part of a stored tenant id, username or job type name.
    """
    for number, argument in enumerate(arguments, start=1):
        if hidden := hidden_in(argument.replace("\n", " ").replace("\t", " ")):
            yield f"Argument {number} has {hidden}."
