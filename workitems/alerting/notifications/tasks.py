"""The periodic task that sends notifications. Skipped or concurrent runs are harmless."""

import logging
from pathlib import Path

from django.conf import settings
from django.db import connections

log = logging.getLogger(__name__)


def notify() -> None:
    """Send the due notifications to all channels. A failure is recorded or logged, and a later run retries."""
    if not settings.NOTICES:
        return
    # Imported lazily, because importing apprise takes a second.
    from fencewatch.workitems.alerting.notifications import channels, notifier

    connections["keeper"].close_if_unusable_or_obsolete()
    try:
        try:
            configured = channels.read(Path(settings.NOTICES))
        except channels.BadNotices as error:
            log.error("no notification is sent: %s", error)
            notifier.unreadable()
        else:
            notifier.notify(configured)
    except Exception as error:
        log.error("sending notifications ended early", exc_info=error)
