from argparse import ArgumentParser
from pathlib import Path
from typing import Any

from fencewatch.dashboard.embedded.processes import ServerFailed
from fencewatch.dashboard.embedded.their_table import Given, add_mapping_options
from fencewatch.dashboard.embedded.watching import parse_users, watch
from fencewatch.workitems.management.terminal import PlainCommand
from fencewatch.workitems.mirror.table.connection import CannotWatch, parse_url

PORT = 8101


class Command(PlainCommand):
    help = (
        "Show the stalled, unknown and quarantined work of a table or view that your own workers fill. It needs only SELECT,"
        " and changes nothing there. The command runs its own embedded database and dashboard."
    )
    requires_system_checks: list[str] = []
    expected_errors = (CannotWatch, ServerFailed)

    def add_arguments(self, parser: ArgumentParser) -> None:
        add = parser.add_argument
        add("--url", required=True, help="the database or its replica, as postgresql://role@host/shop")
        add("--port", type=int, help=f"the dashboard's port (default: {PORT})")
        add_mapping_options(parser)
        add(
            "--person",
            action="append",
            default=[],
            metavar="NAME=TENANT",
            help="an additional user, who sees only this tenant",
        )

    def handle(self, *args: Any, **options: Any) -> None:
        watch(
            parse_url(options["url"]),
            Given.parse("watch", options, others=("url", "port", "person")),
            people=parse_users(options["person"]),
            home=Path.home() / ".cache" / "fencewatch-watch",
            port=PORT if options["port"] is None else options["port"],
            say=self._say,
        )

    def _say(self, text: str) -> None:
        self.stdout.write(text)
        self.stdout.flush()
