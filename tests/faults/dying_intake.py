"""
`python -m tests.faults.dying_intake SOURCE MOMENT`: an intake that kills itself.

MOMENT is `received`, `committed`, or `poison` for a death at each message that contains POISON.
"""

import os
import signal
import sys
from collections.abc import Callable
from typing import Any

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "fencewatch.dashboard.settings")

POISON = b"kills whoever reads it"


def die() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


def before(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda *arguments, **options: (die(), original(*arguments, **options))


def after(original: Callable[..., Any]) -> Callable[..., Any]:
    return lambda *arguments, **options: (original(*arguments, **options), die())


def at_poison(original: Callable[..., Any]) -> Callable[..., Any]:
    def read(body: bytes, **options: Any) -> Any:
        if POISON in body:
            die()
        return original(body, **options)

    return read


def restart_when_killed() -> None:
    """Go on in a new process, and again in a new one whenever that is killed, as under a supervisor."""
    while child := os.fork():
        _, status = os.waitpid(child, 0)
        if not os.WIFSIGNALED(status):
            sys.exit(os.waitstatus_to_exitcode(status))
        print("killed", flush=True)


def main(source: str, moment: str) -> None:
    import django

    django.setup()
    from django.core.management import call_command

    from fencewatch.workitems.features.messages import intake, loop

    match moment:
        case "received":  # before anything is committed
            loop.store_messages = before(loop.store_messages)
        case "committed":  # before anything is acknowledged
            loop.store_messages = after(loop.store_messages)
        case "poison":
            intake.read = at_poison(intake.read)
            restart_when_killed()
    call_command("intake", "run", source)


if __name__ == "__main__":
    main(*sys.argv[1:])
