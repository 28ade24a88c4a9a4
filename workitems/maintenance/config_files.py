"""Start-up validation of the TOML files that configure notification channels and message queues."""

from pathlib import Path

from fencewatch.workitems.conf import options
from fencewatch.workitems.messages import configuration


def bad_files() -> list[str]:
    """Return one error message for each configured file that is invalid."""
    return [why for why in (_bad_notices(), _bad_messages()) if why is not None]


def _bad_notices() -> str | None:
    if not options.NOTICES:
        return None
    from fencewatch.workitems.alerting.notifications import channels  # slow: it imports apprise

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
