"""The files that processes read when they start: the channels of notices, and the queues of messages."""

from pathlib import Path

from fencewatch.workitems.conf import options
from fencewatch.workitems.messages import configuration


def bad_files() -> list[str]:
    """What is wrong with the files of channels and of queues, one sentence for each file."""
    return [why for why in (_bad_notices(), _bad_messages()) if why is not None]


def _bad_notices() -> str | None:
    if not options.NOTICES:
        return None
    from fencewatch.workitems.alerting.notifications import (
        channels,  # imports apprise, which other processes do not need
    )

    try:
        channels.read(Path(options.NOTICES))
    except channels.BadNotices as error:
        return str(error)
    return None


def _bad_messages() -> str | None:
    if not options.MESSAGES:
        return None
    try:
        configuration.read(Path(options.MESSAGES))
    except configuration.BadConfiguration as error:
        return str(error)
    return None
