"""`fencewatch doctor`: what is wrong with this installation, and the next step."""

import sys
from itertools import chain
from typing import Any

from fencewatch.workitems.management.terminal import PlainCommand
from fencewatch.workitems.readiness.doctor.replicas import examine_replicas
from fencewatch.workitems.readiness.doctor.sharding import examine_all


class Command(PlainCommand):
    help = (
        "Say what is wrong with this installation, and how to mend it. It changes nothing. Exits with 1 if anything is"
        " wrong."
    )
    requires_system_checks: list[str] = []

    def handle(self, *args: Any, **options: Any) -> None:
        styles = {"ok": self.colours.SUCCESS, "note": self.colours.WARNING, "WRONG": self.colours.ERROR}
        wrong = 0
        for about, finding in chain(examine_all(), examine_replicas()):
            wrong += finding.mark == "WRONG"
            self.stdout.write(f"{finding.mark:5}", styles.get(finding.mark), ending="")
            self.stdout.write(f"  {about}: {finding.says}")
            if finding.run:
                self.stdout.write(f"         {finding.run}")
        if wrong:
            self.stdout.write(f"\n{wrong} wrong. Mend the first one, and run this again.")
            sys.exit(1)
