"""`fencewatch doctor`: check the installation, and suggest a fix for each problem."""

import sys
from itertools import chain
from typing import Any

from fencewatch.workitems.features.readiness.doctor.replicas import check_replicas
from fencewatch.workitems.features.readiness.doctor.sharding import check_all_shards
from fencewatch.workitems.management.terminal import PlainCommand


class Command(PlainCommand):
    help = "Check this installation and suggest fixes. It changes nothing, and exits with 1 if anything is wrong."
    requires_system_checks: list[str] = []

    def handle(self, *args: Any, **options: Any) -> None:
        styles = {"ok": self.colours.SUCCESS, "note": self.colours.WARNING, "WRONG": self.colours.ERROR}
        wrong = 0
        for about, finding in chain(check_all_shards(), check_replicas()):
            wrong += finding.mark == "WRONG"
            self.stdout.write(f"{finding.mark:5}", styles.get(finding.mark), ending="")
            self.stdout.write(f"  {about}: {finding.says}")
            if finding.run:
                self.stdout.write(f"         {finding.run}")
        if wrong:
            self.stdout.write(f"\n{wrong} wrong. Fix the first one, and run this again.")
            sys.exit(1)
