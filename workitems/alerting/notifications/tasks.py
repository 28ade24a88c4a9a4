"""The keeper's celery task for notices: tell the people who have to do the next step.

The task has no arguments. If one is lost, the next beat does its work; two at the same time do no harm.
"""

import logging
from pathlib import Path

from django.conf import settings
from django.db import connections

log = logging.getLogger(__name__)


def notify() -> None:
    """Tell the channels what waits for them. A failure is recorded or logged, and a later beat tries again."""
    if not settings.NOTICES:
        return
    # Imported only here, because importing apprise takes a second.
    from fencewatch.workitems.alerting.notifications import channels, notifier

    connections["keeper"].close_if_unusable_or_obsolete()
    try:
        try:
            configured = channels.read(Path(settings.NOTICES))
        except channels.BadNotices as error:
            log.error("no notice is sent: %s", error)
            notifier.unreadable()
        else:
            notifier.notify(configured)
    except Exception as error:
        log.error("sending notices ended early", exc_info=error)
