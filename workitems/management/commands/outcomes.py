"""`fencewatch outcomes`: show how many messages about work items' outcomes have not been sent to a broker yet."""

import json
from argparse import ArgumentParser
from typing import Any

from django.conf import settings
from django.core.management.base import CommandError

from fencewatch.workitems.db.statements import fetch_row
from fencewatch.workitems.management.terminal import PlainCommand

_MOST = 10_000


class Command(PlainCommand):
    help = "Show the number of unsent outcomes in the outbox, and the age of the oldest (as the keeper role)."
    requires_system_checks = ()

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--json", action="store_true", help="print JSON")

    def handle(self, *args: Any, **options: Any) -> None:
        if "keeper" not in settings.DATABASES:
            raise CommandError("FENCEWATCH_KEEPER_DATABASE_URL is missing. This command needs that database role.")
        query = "SELECT waiting, oldest_seconds, tries FROM fencewatch.outcomes_waiting()"
        waiting, oldest_seconds, tries = fetch_row(query, using="keeper")
        if options["json"]:
            facts = {
                "waiting": min(waiting, _MOST),
                "more": waiting > _MOST,
                "oldest_seconds": None if oldest_seconds is None else round(oldest_seconds, 3),
                "tries": tries,
            }
            self.stdout.write(json.dumps(facts, indent=1))
            return
        if not waiting:
            self.stdout.write("no outcomes wait")
            return
        self.stdout.write(
            f"{min(waiting, _MOST):,}{'+' if waiting > _MOST else ''} outcomes wait,"
            f" the oldest for {oldest_seconds:,.0f} s, after {tries} tries"
        )
