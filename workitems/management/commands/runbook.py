"""`fencewatch runbook`: print an alert's runbook, even while the dashboard is down."""

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError

from fencewatch.workitems.features.alerting.runbooks import INDEX, offered, runbooks, title_of
from fencewatch.workitems.management.terminal import PlainCommand


class Command(PlainCommand):
    help = "Print the runbook of an alert, or list all. It needs no database."
    requires_system_checks = ()

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("name", nargs="?", help="such as many-unknown, or the alert FencewatchManyUnknown")

    def handle(self, *args: Any, **options: Any) -> None:
        names = {_plain(name): name for name in runbooks() if name != INDEX}
        if not options["name"]:
            for name in offered():
                self.stdout.write(f"{name:24}{title_of(name)}")
            return
        wanted = _plain(options["name"])
        if wanted not in names:
            raise CommandError("There is no such runbook. `fencewatch runbook` lists all.")
        self.stdout.write(runbooks()[names[wanted]])


def _plain(name: str) -> str:
    """Normalise a name, so that `many-unknown` and `FencewatchManyUnknown` find the same runbook."""
    return name.replace("-", "").lower().removeprefix("fencewatch")
