"""The periodic task that sends notifications. Skipped or concurrent runs are harmless."""

import logging
from pathlib import Path

from fencewatch.workitems.conf import options

log = logging.getLogger(__name__)


def notify() -> None:
    """Send the due notifications to all channels. A failure is recorded or logged, and a later run retries."""
    if not options.NOTICES:
        return
    # Imported lazily, because importing apprise takes a second.
    from fencewatch.workitems.features.alerting.notifications import channels, notifier

    try:
        try:
            configured = channels.read(Path(options.NOTICES))
        except channels.BadNotices as error:
            log.error("no notification is sent: %s", error)
            notifier.unreadable()
        else:
            notifier.notify(configured)
    except Exception as error:
        log.error("sending notifications ended early", exc_info=error)
