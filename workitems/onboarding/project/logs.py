"""Logs inside another project: one line for each record, without the messages of exceptions, which may quote data."""

import logging
import re
import traceback
from pathlib import PurePath
from typing import Any

from fencewatch.workitems.text.control_characters import escaped


class WithoutMessages(logging.Formatter):
    """Names an exception by its class and the last lines of code that it passed."""

    def __init__(self) -> None:
        super().__init__("{asctime} {levelname} {message}", style="{")

    def formatMessage(self, record: logging.LogRecord) -> str:
        """Without control characters, and with further lines indented: a provider's message cannot pose as a record."""
        return re.sub(r"\n(?! )", "\n  ", escaped(super().formatMessage(record)))

    def formatException(self, ei: Any) -> str:
        """Its class and three places, the last one first."""
        frames = reversed(traceback.extract_tb(ei[2])[-3:])
        places = ", ".join(f"{PurePath(frame.filename).name}:{frame.lineno}" for frame in frames)
        return f"  {ei[0].__qualname__} at {places}"


def set_up() -> None:
    """Write our records to the standard error, unless the project has configured the logger `fencewatch` itself."""
    ours = logging.getLogger("fencewatch")
    if ours.handlers or ours.level:
        return
    handler = logging.StreamHandler()
    handler.setFormatter(WithoutMessages())
    ours.addHandler(handler)
    ours.setLevel(logging.INFO)
    ours.propagate = False
