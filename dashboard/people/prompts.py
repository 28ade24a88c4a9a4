"""Asks the user of a command for a password or a code."""

import sys
import warnings
from contextlib import suppress
from getpass import GetPassWarning, getpass

from django.core.management.base import CommandError


def ask_secret(prompt: str) -> str:
    """Read a line from the terminal without showing it, or else from standard input. Raises CommandError."""
    if sys.stdin is not None:
        with suppress(EOFError), warnings.catch_warnings(action="ignore", category=GetPassWarning):
            return getpass(prompt)
    raise CommandError(
        f'there was no answer to "{prompt.rstrip(": ")}". Type it at a terminal, or without one, send it as a line on'
        " standard input."
    )
