"""The keeper's celery task for the outbox: send outcomes to the broker.

The task has no arguments. If one is lost, the next beat does its work; two at the same time do no harm.
"""

import logging
from pathlib import Path

from django.conf import settings
from django.db import connections

from fencewatch.workitems.messages import configuration
from fencewatch.workitems.worker import tasks

log = logging.getLogger(__name__)

RELAY_SECONDS = 10


def relay() -> None:
    """Send the waiting outcomes, if the file of queues names a destination.

    After a failure a later beat tries again.
    """
    if not settings.MESSAGES:
        return
    try:
        destination = configuration.read(Path(settings.MESSAGES)).outcomes
        if destination is None:
            return
        # Imported only here, because it imports the brokers' client libraries.
        from fencewatch.workitems.messages.relay import relay as send_outcomes

        connections["keeper"].close_if_unusable_or_obsolete()
        sent = send_outcomes(destination, seconds=RELAY_SECONDS, stop=lambda: tasks.shutting_down())
    except configuration.BadConfiguration as error:
        log.error("no outcome is sent: %s", error)
    except Exception as error:
        log.error("relaying ended early", exc_info=error)
    else:
        if sent:
            log.info("sent %d outcomes", sent)
