"""The periodic task that relays the outbox to the broker. Skipped or concurrent runs are harmless."""

import logging
from pathlib import Path

from fencewatch.workitems.conf import options
from fencewatch.workitems.features.messages import configuration
from fencewatch.workitems.worker import tasks

log = logging.getLogger(__name__)

RELAY_SECONDS = 10


def relay() -> None:
    """Publish the outcomes in the outbox, if a broker queue is configured for them. A later run retries failures."""
    if not options.MESSAGES:
        return
    try:
        destination = configuration.read(Path(options.MESSAGES)).outcomes
        if destination is None:
            return
        # Imported lazily, because it loads the brokers' client libraries.
        from fencewatch.workitems.features.messages.relay import relay as send_outcomes

        sent = send_outcomes(destination, seconds=RELAY_SECONDS, stop=lambda: tasks.shutting_down())
    except configuration.BadConfiguration as error:
        log.error("no outcome is sent: %s", error)
    except Exception as error:
        log.error("relaying ended early", exc_info=error)
    else:
        if sent:
            log.info("sent %d outcomes", sent)
