"""`python -m tests.faults.frozen_worker`: the engine with the job type of target D, until it gets SIGTERM."""

import signal
from threading import Event

import django


def main() -> None:
    django.setup()
    from fencewatch.workitems.jobs import Target
    from fencewatch.workitems.worker.engine import Engine
    from fencewatch.workitems.worker.runner import worker_name
    from tests.faults.targets import JOB_OF_TARGET

    stop = Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    engine = Engine([JOB_OF_TARGET[Target.D]], concurrency=4, worker=worker_name(), overdue=lambda: None)
    engine.run(seconds=300, stop=stop.is_set, until_idle=False)


if __name__ == "__main__":
    main()
