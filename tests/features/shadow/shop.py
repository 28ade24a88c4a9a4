"""A Celery application of somebody else. Its broker delivers a task again after a second, which is a mistake."""

import os
import signal
import time
from functools import partial
from typing import Any

from celery import Celery, chord

app = Celery("shop", broker=os.environ["SHOP_BROKER"], backend=os.environ["SHOP_BROKER"])
OPTIONS = {
    "visibility_timeout": int(os.environ.get("SHOP_PATIENCE", "1")),
    "unacked_restore_interval": 0.1,
    "unacked_restore_throttle": 1,
    "unacked_mutex_expire": 5,  # a worker that is killed may hold it, and nothing is delivered again until then
}
app.config_from_object({"CELERY_BROKER_TRANSPORT_OPTIONS": OPTIONS}, namespace="CELERY")  # as Django projects name it
app.conf.result_chord_retry_interval = 0.1
app.conf.task_acks_late = True
task = partial(app.task, shared=False)  # each test makes this application anew


@task(name="shop.invoice")
def invoice(seconds: float) -> None:
    """Takes longer than the broker waits."""
    time.sleep(seconds)


@task(name="shop.report", acks_late=False)
def report(seconds: float) -> None:
    """Takes long too, but is acknowledged at its begin."""
    time.sleep(seconds)


@task(name="shop.quote")
def quote() -> None:
    """Hangs at its first delivery."""
    if app.backend.client.incr("quotes") == 1:
        time.sleep(300)


@task(name="shop.resize")
def resize() -> None:
    """Its process is killed, as when memory runs out."""
    os.kill(os.getpid(), signal.SIGKILL)


@task(name="shop.convert", reject_on_worker_lost=True)
def convert() -> None:
    """Its process is killed at the first delivery, and Celery puts the message back."""
    if app.backend.client.incr("conversions") == 1:
        resize()


@task(name="shop.mail", bind=True, max_retries=5)
def mail(self: Any, customer: str) -> str:
    """Works at the third try."""
    if self.request.retries < 2:
        raise self.retry(countdown=0)
    return customer


@task(name="shop.add")
def add(numbers: list[int]) -> int:
    return sum(numbers)


@task(name="shop.price")
def price(number: int) -> int:
    return number


@task(name="shop.order", bind=True)
def order(self: Any, left: int) -> None:
    """Replaces itself, under the same id."""
    if left:
        self.replace(order.s(left - 1))


def totals() -> None:
    """A chord: three prices, and then their sum."""
    chord([price.s(number) for number in range(3)])(add.s())
