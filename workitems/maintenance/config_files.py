"""Start-up validation of the TOML files that configure notification channels and message queues."""

from pathlib import Path

from fencewatch.workitems.conf import options
from fencewatch.workitems.messages import configuration


def bad_files() -> list[str]:
    """Return one error message for each configured file that is invalid."""
    errors = []
    if options.NOTICES:
        from fencewatch.workitems.alerting.notifications import channels  # slow: it imports apprise

        try:
            channels.read(Path(options.NOTICES))
        except channels.BadNotices as error:
            errors.append(str(error))
    if options.MESSAGES:
        try:
            configuration.read(Path(options.MESSAGES))
        except configuration.BadConfiguration as error:
            errors.append(str(error))
    return errors
