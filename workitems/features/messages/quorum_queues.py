"""RabbitMQ quorum queues without a delivery limit. By default, RabbitMQ 4 drops a message after 20 deliveries.

See docs/guides/messages.md, "The delivery limit of RabbitMQ".
"""

import logging
from typing import Any

from amqp.exceptions import AccessRefused, NotFound, PreconditionFailed

log = logging.getLogger(__name__)

NO_LIMIT = 2**31 - 1  # not -1, with which version 3 drops a message at its first redelivery
ADVICE = (
    f'Give the queue a policy with {{"delivery-limit": {NO_LIMIT}}}, or a dead letter exchange.'
    " See docs/guides/messages.md."
)

_examined: set[tuple[str, str, str]] = set()


def declare(connection: Any, name: str) -> None:
    """Declare a quorum queue without a delivery limit on a kombu connection, or use the existing queue as it is.

    AMQP does not expose policies, so each process warns once if an existing queue may have the default limit.
    """
    arguments: dict[str, object] = {"x-queue-type": "quorum"}
    # Version 3 has no default limit, so there the argument would only make other programs' declarations fail.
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
        except PreconditionFailed, AccessRefused:
            log.warning(
                "If %s is a quorum queue without a limit of its own, RabbitMQ deletes its messages after 20"
                " deliveries. %s",
                name,
                ADVICE,
            )
        _examined.add(queue)


def _declare(connection: Any, name: str, **options: Any) -> None:
    channel = connection.channel()  # a separate channel, because an error closes it
    channel.queue_declare(name, durable=True, exclusive=False, auto_delete=False, **options)
    channel.close()
