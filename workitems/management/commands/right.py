"""`fencewatch right`: which role may use which verb."""

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError

from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.db.tenancy import ROLES, give_right, take_right
from fencewatch.workitems.management.arguments import required_reason
from fencewatch.workitems.management.cross_shard import MainShardCommand


class Command(MainShardCommand):
    help = "Let roles use verbs, or stop them (as the owner role). If no role has a verb, nobody can use it."

    def add_arguments(self, parser: ArgumentParser) -> None:
        verbs = parser.add_subparsers(dest="what", required=True)
        for word, text in (("give", "let a role use a verb"), ("take", "stop a role from using a verb")):
            subparser = verbs.add_parser(word, help=text)
            subparser.add_argument("role", choices=ROLES)
            subparser.add_argument("verb")
            subparser.add_argument("--reason", required=True, help="why, for the audit log")
        verbs.add_parser("list", help="list all rights")

    def handle(self, *args: Any, **options: Any) -> None:
        if options["what"] == "list":
            for role, verb in fetch_all("SELECT role, verb FROM fencewatch.verb_right ORDER BY 1, 2", using="owner"):
                self.stdout.write(f"{role}  {verb}")
            return
        given = {"role": options["role"], "verb": options["verb"], "reason": required_reason(options)}
        if options["what"] == "give":
            self.stdout.write("done" if give_right(**given) else "this role already has the verb")
        elif take_right(**given):
            self.stdout.write("done")
        else:
            raise CommandError("this role does not have this verb. `fencewatch right list` shows all rights.")
