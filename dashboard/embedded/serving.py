"""Runs a dashboard and its other programs until Ctrl-C. It imports neither Django nor a database driver.

`become_supervisor` replaces a process that has run the migrations by this module, which saves about 50 MB.
"""

import contextlib
import dataclasses
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from threading import Event, Thread
from typing import NoReturn

from fencewatch.dashboard.embedded.processes import Child, InheritedChild, ServerFailed, answers_at, end
from fencewatch.workitems.maintenance.supervisor import Program, run

_STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
type Say = Callable[[str], None]


@contextlib.contextmanager
def until_signal() -> Iterator[None]:
    """Exit the block cleanly on Ctrl-C, SIGTERM or SIGHUP."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:  # as under nohup
            signal.signal(number, signal.default_int_handler)
    with contextlib.suppress(KeyboardInterrupt):
        yield


@contextlib.contextmanager
def supervised(postgres: Child, *, log: Path) -> Iterator[None]:
    """Stop PostgreSQL after the block. If it exits before, end the block as SIGTERM does, and raise ServerFailed."""
    is_over = Event()

    def watch() -> None:
        while not is_over.wait(0.1):
            if postgres.poll() is not None:
                os.kill(os.getpid(), signal.SIGTERM)
                return

    watcher = Thread(target=watch, daemon=True)
    watcher.start()
    try:
        yield
    finally:
        is_over.set()
        watcher.join()
        has_failed = postgres.poll() is not None
        end(postgres, how=signal.SIGINT, seconds=60)  # its fast shutdown
        if has_failed:
            raise ServerFailed(f"the embedded PostgreSQL has ended. {log} may say why.")


def serve(programs: Mapping[str, Program], *, bind: str, welcome: str, say: Say) -> None:
    """Run `programs` until Ctrl-C, and print `welcome` once the dashboard answers at `bind`. Raises: ServerFailed."""
    Thread(target=_welcome, args=(bind, welcome, say), daemon=True).start()
    try:
        run(programs, tell=say)
    except subprocess.CalledProcessError as error:
        raise ServerFailed(f"{error.cmd} could not start; the lines above say why.") from None


def _welcome(bind: str, text: str, say: Say) -> None:
    while not answers_at(bind):
        time.sleep(0.2)
    say(text)


def become_supervisor(
    programs: Mapping[str, Program], *, bind: str, welcome: str, lock: int, postgres: tuple[int, Path] | None
) -> NoReturn:
    """Replace this process by one that only calls `serve`.

    It keeps the process id, the locked descriptor `lock`, and the child `postgres`, given by its id and its log.
    """
    plan = {
        "programs": {name: dataclasses.asdict(program) for name, program in programs.items()},
        "bind": bind,
        "lock": lock,
        "welcome": welcome,
        "postgres": postgres and [postgres[0], str(postgres[1])],
    }
    with tempfile.TemporaryFile("w") as file:  # it has no name, and is private, unlike arguments
        json.dump(plan, file)
        file.seek(0)
        for descriptor in (lock, file.fileno()):
            os.set_inheritable(descriptor, True)
        sys.stdout.flush()
        signal.pthread_sigmask(signal.SIG_BLOCK, _STOP_SIGNALS)  # until the new program can handle them
        os.execv(sys.executable, [sys.executable, "-P", "-m", __name__, str(file.fileno())])  # noqa: S606


def _say(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


def _supervise(descriptor: int) -> None:
    with os.fdopen(descriptor) as file:
        plan = json.load(file)
    os.set_inheritable(plan["lock"], False)  # the lock must end with this process
    with until_signal(), contextlib.ExitStack() as stack:
        if plan["postgres"]:
            pid, log = plan["postgres"]
            stack.enter_context(supervised(InheritedChild(pid), log=Path(log)))
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOP_SIGNALS)
        programs = {name: Program(**program) for name, program in plan["programs"].items()}
        serve(programs, bind=plan["bind"], welcome=plan["welcome"], say=_say)


if __name__ == "__main__":
    try:
        _supervise(int(sys.argv[1]))
    except ServerFailed as failure:
        sys.exit(f"CommandError: {failure}")
