"""The stop signals of `fencewatch worker`."""

import signal
from unittest.mock import Mock

import pytest

from fencewatch.workitems.maintenance import worker_process


@pytest.fixture
def rescuers(monkeypatch):
    """A stand-in for the worker's children. An exit raises SystemExit, and the signals' handlers are restored."""
    handlers = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT)}
    monkeypatch.setattr(worker_process, "rescuers", Mock())
    monkeypatch.setattr(worker_process, "os", Mock(_exit=Mock(side_effect=SystemExit)))
    yield worker_process.rescuers
    for number, handler in handlers.items():
        signal.signal(number, handler)


def test_a_second_signal_that_interrupts_the_handler_of_the_first_kills_the_children(rescuers):
    killed, pending = [], [signal.SIGINT]

    def stop(*, kills=False):
        killed.append(kills)
        if pending:
            signal.raise_signal(pending.pop())

    rescuers.stop = stop
    worker_process.stop_on_signals(lambda: None)

    with pytest.raises(SystemExit):
        signal.raise_signal(signal.SIGTERM)

    assert killed == [False, True]
