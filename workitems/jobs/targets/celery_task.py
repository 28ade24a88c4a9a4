"""Type F, Celery task: until its cut-over, a job still runs as the Celery task that it replaces.

A worker then only hands each operation over. It makes sure that the broker takes messages, stamps `begin`, and sends
one message. If nobody knows whether the message arrived, a person decides. What Celery does with it is Celery's matter.
"""

import inspect
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from queue import Empty, LifoQueue
from typing import Any
from uuid import UUID

from fencewatch.workitems.errors import BadJobType, FencewatchError
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.payloads import JsonSchema
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.states import Target

HANDED_OVER = "handed_over"
"""The outcome of an operation that Celery got. It says nothing about how the task ended."""

_ANSWER_SECONDS = 10
_NOWHERE = "fencewatch.nowhere"  # no queue has this name
# Without confirmation, RabbitMQ may lose a message that was sent. Each transport leaves out what it does not know.
_OPTIONS = {
    "confirm_publish": True,
    "read_timeout": _ANSWER_SECONDS,
    "write_timeout": _ANSWER_SECONDS,
    "socket_timeout": _ANSWER_SECONDS,
    "socket_connect_timeout": _ANSWER_SECONDS,
    "retry_on_timeout": False,
}


class BrokerAway(FencewatchError):
    """The broker of the Celery task takes no messages. Nothing was sent, and the item waits."""


def in_place_of(job: JobType, task: object) -> dict[str, Any]:
    """What differs in the definition that hands the operations of a job over to a Celery task.

    `task`: the task, or a signature of it with options such as a queue.
    Raises: BadJobType if it is none of these, or takes other arguments.
    """
    name = _name_of(task)
    if name is None:
        raise BadJobType(f"{job.name}: instead_of is no task of Celery. Import the task, and give it or its `.s()`.")
    for schema in job.schema.values():
        _check_arguments(job.name, task, schema)
    return {
        "target": Target.F,
        "system": f"Celery {name}"[:200],
        "lease": 60,
        "progress": 60,
        "max_attempts": max(10, job.max_attempts),
        "attempts_ceiling": max(100, job.attempts_ceiling),
        "auto_redrives": 0,
        "handler": partial(_hand_over, task),
        "reconcile": None,
        "no_reconciler_because": "Celery cannot say whether it has an operation",
        "api": None,
        "key": None,
        "together": False,
        "foreign_claims": False,
        "publish_outcomes": False,  # nobody knows here how the task ends
    }


def _name_of(task: Any) -> str | None:
    """None: it is no task that Celery knows. Celery drops messages with a wrong name, so a name alone is not enough."""
    if not hasattr(task, "apply_async"):
        return None
    if task.name not in task.app.tasks or (isinstance(task, dict) and task.get("immutable")):
        return None
    return str(task.name)


def _check_arguments(name: str, task: Any, schema: JsonSchema) -> None:
    """Refuse a task that cannot be called with the arguments of the job."""
    if "properties" not in schema:
        return
    run = getattr(task, "type", task).run
    given: dict[str, Any] = task if isinstance(task, dict) else {"args": (), "kwargs": {}}
    for names in (schema["properties"], schema.get("required", ())):
        arguments = {**given["kwargs"], **{name: None for name in names if name != "version"}}
        try:
            inspect.signature(run).bind(*given["args"], **arguments)
        except TypeError as error:
            raise BadJobType(f"{name}: the task of instead_of does not take the same arguments: {error}.") from None


def _hand_over(task: Any, work: Work) -> str:
    signature = _signature(task)
    # The same for each attempt, so that people can find the task in Celery's logs.
    task_id = str(UUID(work.identity_key.replace("-", "")[:32]))
    arguments = {name: value for name, value in work.payload.items() if name != "version"}
    with _pool_of(signature.app).producer() as producer:
        try:
            with work.effect():
                # With `ignore_result` Celery does not wait for a result here. Its worker follows the header.
                signature.apply_async(
                    kwargs=arguments,
                    task_id=task_id,
                    producer=producer,
                    retry=False,
                    ignore_result=True,
                    headers={"ignore_result": signature.options.get("ignore_result", signature.type.ignore_result)},
                    add_to_parent=False,
                )
        except Exception:
            if work.has_begun and not work.is_lost:
                work.refer_to(task_id)
            raise
    return HANDED_OVER


def _signature(task: Any) -> Any:
    signature: Any = task if isinstance(task, dict) else task.s()
    if "fencewatch.wake" in signature.app.tasks:
        raise BrokerAway(
            "instead_of leads to the Celery application of Fencewatch itself; use `@app.task` of your own."
        )
    return signature


class _ProducerPool:
    """Connections to the broker of one Celery application. A connection that has failed is closed."""

    def __init__(self, app: Any) -> None:
        self._app = app
        self._free: LifoQueue[Any] = LifoQueue()

    @contextmanager
    def producer(self) -> Iterator[Any]:
        """A producer whose broker takes messages. Raises: BrokerAway."""
        try:
            producer = self._checkout()
        except Exception as error:
            raise BrokerAway from error
        try:
            yield producer
        except BaseException:
            _close(producer)
            raise
        self._free.put(producer)

    def _checkout(self) -> Any:
        with suppress(Empty):
            while True:
                producer = self._free.get_nowait()
                try:
                    _probe(producer.channel)
                except Exception:  # noqa: BLE001 - it broke while nobody used it
                    _close(producer)
                else:
                    return producer
        connection = self._app.connection_for_write(transport_options=_OPTIONS)
        try:
            connection.connect()
            producer = self._app.amqp.Producer(connection.default_channel, auto_declare=False)
            _probe(producer.channel)
        except BaseException:
            connection.release()
            raise
        return producer


def _probe(channel: Any) -> None:
    """Wait for an answer of the broker that a full one does not give, since it would not take the message either."""
    client: Any = getattr(channel, "client", None)
    if hasattr(client, "lpushx"):  # Redis
        from redis.exceptions import NoPermissionError

        with suppress(NoPermissionError):  # some users may write to Celery's lists only
            client.lpushx(_NOWHERE, "")  # it adds nothing, since there is no such list
        return
    if hasattr(channel, "basic_publish_confirm"):  # a full RabbitMQ takes one message, and then reads nothing more
        channel.basic_publish(channel.prepare_message(b""), exchange="", routing_key=_NOWHERE)
    channel.basic_qos(0, 1, False)


def _close(producer: Any) -> None:
    with suppress(Exception):
        producer.connection.release()


_pools: dict[Any, _ProducerPool] = {}  # by application


def _pool_of(app: Any) -> _ProducerPool:
    return _pools.get(app) or _pools.setdefault(app, _ProducerPool(app))
