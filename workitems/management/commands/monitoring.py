"""`fencewatch monitoring`: print the Prometheus alert rules or the Grafana dashboard."""

from argparse import ArgumentParser
from typing import Any

from fencewatch.workitems.features.alerting.monitoring import EXAMPLE, FILES, monitoring_file
from fencewatch.workitems.features.alerting.runbooks import site
from fencewatch.workitems.management.terminal import PlainCommand


class Command(PlainCommand):
    help = "Print the alert rules for Prometheus, or the dashboard for Grafana. Their links lead to FENCEWATCH_URL."
    requires_system_checks = ()

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("what", choices=FILES)

    def handle(self, *args: Any, **options: Any) -> None:
        if not site():
            self.stderr.write(f"FENCEWATCH_URL is missing, so the links lead to {EXAMPLE}. Replace it.")
        self.stdout.write(monitoring_file(options["what"], site=site() or EXAMPLE), ending="")
