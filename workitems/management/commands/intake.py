"""`fencewatch intake`: consume a message queue, and enqueue each message as a work item."""

import json
import signal
from argparse import ArgumentParser
from pathlib import Path
from threading import Event
from typing import Any

from django.conf import settings
from django.core.management.base import CommandError
from django.db import connections

from fencewatch.workitems.features.messages.configuration import BadConfiguration, Configuration, read
from fencewatch.workitems.features.messages.loop import take_messages
from fencewatch.workitems.management.terminal import PlainCommand
from fencewatch.workitems.text.spelling import did_you_mean


class Command(PlainCommand):
    help = (
        "Turn messages of a queue into work items. The queues are in the file that FENCEWATCH_MESSAGES names. Stop it"
        " with SIGTERM or Ctrl-C."
    )
    requires_system_checks = ()
    expected_errors = (BadConfiguration,)

    def add_arguments(self, parser: ArgumentParser) -> None:
        verbs = parser.add_subparsers(dest="what", required=True)
        listed = verbs.add_parser("list", help="list the queues, without their URLs")
        listed.add_argument("--json", action="store_true", help="print JSON")
        ran = verbs.add_parser("run", help="read one queue; several processes can read the same one")
        ran.add_argument("source", help="the name of the queue in the file")

    def handle(self, *args: Any, **options: Any) -> None:
        configuration = _configuration()
        if options["what"] == "list":
            self._list(configuration, as_json=options["json"])
            return
        source = next((each for each in configuration.sources if each.name == options["source"]), None)
        if source is None:
            hint = did_you_mean(options["source"], (each.name for each in configuration.sources))
            raise CommandError(f"the file has no such queue.{hint} `fencewatch intake list` shows all.")
        if "intake" not in settings.DATABASES:
            raise CommandError("FENCEWATCH_INTAKE_DATABASE_URL is missing. The intake needs this database role.")
        stop = Event()
        for how in (signal.SIGTERM, signal.SIGINT):
            signal.signal(how, lambda *_: stop.set())
        try:
            take_messages(source, stop=stop)
        finally:
            connections.close_all()

    def _list(self, configuration: Configuration, *, as_json: bool) -> None:
        facts = [
            {
                "source": source.name,
                "broker": source.scheme,
                "queue": source.queue,
                "tenants": len(source.tenants),
                "job_types": list(source.job_types),
            }
            for source in configuration.sources
        ]
        if as_json:
            self.stdout.write(json.dumps(facts, indent=1))
            return
        for source in facts:
            bound = f"{source['tenants']} tenants" if source["tenants"] else "all tenants"
            self.stdout.write(f"{source['source']}  {source['broker']}  {source['queue']}  {bound}")
        if not facts:
            self.stdout.write("the file has no queues")


def _configuration() -> Configuration:
    if not settings.MESSAGES:
        raise CommandError(
            "FENCEWATCH_MESSAGES is missing. Set it to the file of queues. docs/guides/messages.md has an example."
        )
    return read(Path(settings.MESSAGES))
