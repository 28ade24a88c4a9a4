from argparse import ArgumentParser
from pathlib import Path
from typing import Any

from django.core.management.base import CommandError

from fencewatch.dashboard.embedded.processes import ServerFailed
from fencewatch.dashboard.embedded.watching import parse_users, watch
from fencewatch.workitems.management.terminal import PlainCommand
from fencewatch.workitems.mirror.names import names_of
from fencewatch.workitems.mirror.source import CannotWatch, parse_url
from fencewatch.workitems.text.times import duration_in

YEAR_SECONDS = 365 * 24 * 60 * 60


class Command(PlainCommand):
    help = (
        "Show the stalled, unknown and quarantined work of a table that your own workers fill. It needs only SELECT,"
        " and changes nothing there. The command runs its own embedded database and dashboard."
    )
    requires_system_checks: list[str] = []

    def add_arguments(self, parser: ArgumentParser) -> None:
        repeated: dict[str, Any] = {"action": "append", "default": []}
        add = parser.add_argument
        add("--url", required=True, help="the database or its replica, as postgresql://role@host/shop")
        add("--table", default="work_item", metavar="NAME", help="the table, as SQL names it (default: %(default)s)")
        add("--port", type=int, default=8101, help="the dashboard's port (default: %(default)s)")
        add("--column", metavar="NAME=YOURS", help="your name for a column, such as operation_id=id", **repeated)
        add("--state", metavar="NAME=YOURS", help="your name for a state, such as claimed=running", **repeated)
        add("--time-zone", default="", metavar="ZONE", help="zone of naive timestamps (default: the database's)")
        add("--person", metavar="NAME=TENANT", help="an additional user, who sees only this tenant", **repeated)
        add(
            "--longest-claim",
            type=duration_in("seconds", example=300),
            default=300,
            metavar="SECONDS",
            help="a claim that is held for longer counts as stalled, despite heartbeats (default: %(default)s)",
        )

    def handle(self, *args: Any, **options: Any) -> None:
        if not 1 <= options["longest_claim"] <= YEAR_SECONDS:
            raise CommandError(f"--longest-claim takes seconds, from 1 to {YEAR_SECONDS}.")
        try:
            watch(
                parse_url(options["url"]),
                names_of(
                    options["table"], columns=options["column"], states=options["state"], time_zone=options["time_zone"]
                ),
                people=parse_users(options["person"]),
                longest_claim_seconds=options["longest_claim"],
                home=Path.home() / ".cache" / "fencewatch-watch",
                port=options["port"],
                say=self._say,
            )
        except (CannotWatch, ServerFailed) as error:
            raise CommandError(str(error)) from None

    def _say(self, text: str) -> None:
        self.stdout.write(text)
        self.stdout.flush()
