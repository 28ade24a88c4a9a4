"""The statements of protocol.sql with their placeholders filled, for tests that run or explain them."""

from collections.abc import Mapping
from typing import Any

from fencewatch.workitems.protocol import lease, writes


def as_sent(name: str, parameters: Mapping[str, Any]) -> str:
    """The text that a worker sends with these parameters. A write is in the form for a batch."""
    if name == "claim":
        return lease._claim_text(parameters["overdue"], parameters["by_partition"], parameters["limited"])
    return writes._text(name, waits=False)
