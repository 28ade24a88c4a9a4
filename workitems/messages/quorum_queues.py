"""Quorum queues of RabbitMQ, and their delivery limit: version 4 deletes a message after 20 deliveries by default.

See docs/guides/messages.md, "The delivery limit of RabbitMQ".
"""

import logging
from typing import Any

from amqp.exceptions import AccessRefused, NotFound, PreconditionFailed

log = logging.getLogger(__name__)

NO_LIMIT = 2**31 - 1  # not -1: with that, version 3 deletes a message the first time that it comes back
ADVICE = (
    f'Give the queue a policy with {{"delivery-limit": {NO_LIMIT}}}, or a dead letter exchange.'
    " See docs/guides/messages.md."
)

_examined: set[tuple[str, str, str]] = set()


def declare(connection: Any, name: str) -> None:
    """Create a quorum queue without a delivery limit, through kombu's connection. An existing queue is used as it is.

    AMQP does not show policies. So each process warns once of an existing queue that may have the default limit.
    """
    arguments: dict[str, object] = {"x-queue-type": "quorum"}
    # Version 3 has no default limit. There the argument would only make the declarations of other programs fail.
    if has_default_limit := not str(connection.connection.server_properties.get("version")).startswith("3."):
        arguments["x-delivery-limit"] = NO_LIMIT
    try:
        _declare(connection, name, passive=True)
    except NotFound:
        _declare(connection, name, arguments=arguments)
        return
    if has_default_limit and (queue := (connection.host, connection.virtual_host, name)) not in _examined:
        try:
            _declare(connection, name, arguments=arguments)  # changes nothing, and fails if the arguments differ
        except (PreconditionFailed, AccessRefused):
            log.warning(
                "If %s is a quorum queue without a limit of its own, RabbitMQ deletes its messages after 20"
                " deliveries. %s",
                name,
                ADVICE,
            )
        _examined.add(queue)


def _declare(connection: Any, name: str, **options: Any) -> None:
    channel = connection.channel()  # a refusal closes it
    channel.queue_declare(name, durable=True, exclusive=False, auto_delete=False, **options)
    channel.close()
