"""Celery's settings, which settings.py imports.

A Celery message only wakes a worker, and carries no data. A lost one delays work by a few seconds, and a duplicate has
no effect.
"""

from typing import TYPE_CHECKING

from fencewatch.workitems.conf import environment
from fencewatch.workitems.conf.databases import MAIN

if TYPE_CHECKING:
    from kombu import Queue

# Older wake-ups expire, because beat has sent newer ones by then.
WAKE_EXPIRES_SECONDS = 30
CELERY_BROKER_URL = environment.address(
    "FENCEWATCH_BROKER_URL",
    "all but administration: broker URL for Celery's wake-ups; separate RabbitMQ nodes with `;`",
    schemes=("redis", "rediss", "amqp", "amqps"),
)
CELERY_ACCEPT_CONTENT = ["json"]
CELERY_TASK_SERIALIZER = "json"
CELERY_TASK_IGNORE_RESULT = True
CELERY_TASK_ACKS_LATE = False
CELERY_TASK_PUBLISH_RETRY = False
CELERY_WORKER_PREFETCH_MULTIPLIER = 1
CELERY_WORKER_ENABLE_REMOTE_CONTROL = False
CELERY_WORKER_SEND_TASK_EVENTS = False
CELERY_WORKER_HIJACK_ROOT_LOGGER = False
CELERY_WORKER_CANCEL_LONG_RUNNING_TASKS_ON_CONNECTION_LOSS = False
CELERY_BROKER_CONNECTION_RETRY_ON_STARTUP = True
CELERY_BROKER_CONNECTION_MAX_RETRIES = None
CELERY_BROKER_CONNECTION_TIMEOUT = 2
CELERY_BROKER_POOL_ACQUIRE_TIMEOUT = 2
CELERY_WORKER_CONSUMER = "fencewatch.dashboard.processes.celery_consumer:WakeUpConsumer"
# If the broker is unreachable, publishers and beat retry once and then continue without it. Workers reconnect forever.
CELERY_TASK_PUBLISH_RETRY_POLICY = {"max_retries": 1, "interval_start": 0, "interval_step": 0.1, "interval_max": 0.1}
CELERY_BROKER_TRANSPORT_OPTIONS = dict(CELERY_TASK_PUBLISH_RETRY_POLICY)
if CELERY_BROKER_URL.startswith("redis"):
    CELERY_BROKER_TRANSPORT_OPTIONS |= {
        # Redelivery happens after visibility_timeout, at the next scan: every interval * throttle seconds.
        "visibility_timeout": 60,
        "unacked_restore_interval": 1,
        "unacked_restore_throttle": 1,
        "socket_timeout": 5,
        "socket_connect_timeout": 2,
    }
elif CELERY_BROKER_URL:
    # Seconds. After two missed heartbeats, worker and broker close the connection.
    CELERY_BROKER_HEARTBEAT = 10
    CELERY_BROKER_TRANSPORT_OPTIONS |= {
        "max_retries": max(1, CELERY_BROKER_URL.count(";")),  # so that each node is tried
        "confirm_publish": True,
        # Timeouts in seconds. A publisher can hit them three times: for the message, the channel and the connection.
        "read_timeout": 2,
        "write_timeout": 2,
    }
CELERY_TIMEZONE = "UTC"
# Reuse database connections. Django closes broken ones.
CELERY_DB_REUSE_MAX = 1000


def queue_of(database: str) -> Queue:
    """Return the queue that carries wake-ups to the workers of a shard."""
    from kombu import Exchange, Queue  # only a process that uses Celery needs it

    is_rabbitmq = CELERY_BROKER_URL.startswith("amqp")
    name = ("fencewatch.wake" if is_rabbitmq else "fencewatch") + ("" if database == MAIN else f".{database}")
    # RabbitMQ refuses to declare an existing queue with other arguments, and the worker exits. So when you change the
    # arguments, change the name too. The old queue holds only wake-ups, which may be lost.
    arguments = {
        "x-queue-type": "quorum",
        "x-delivery-limit": 3,
        # Drop the oldest wake-ups while no worker runs.
        "x-message-ttl": WAKE_EXPIRES_SECONDS * 1000,
        "x-max-length": 1000,
        "x-overflow": "drop-head",
    }
    return Queue(name, Exchange(name), routing_key=name, queue_arguments=arguments if is_rabbitmq else None)
