"""`fencewatch right`, also `fencewatch permission`: manage which roles may perform which actions."""

from argparse import ArgumentParser
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from django.core.management.base import CommandError

from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.db.tenancy import ROLES, give_right, take_right
from fencewatch.workitems.management.arguments import required_reason
from fencewatch.workitems.management.cross_shard import MainShardCommand
from fencewatch.workitems.management.names import is_offered
from fencewatch.workitems.management.team_warnings import warning_of_teams
from fencewatch.workitems.queries.common.offered import not_offered
from fencewatch.workitems.text.spelling import did_you_mean
from fencewatch.workitems.verbs import VERBS, labels

# The steps of a request or a batch have no default roles, because they go by the permission for its action.
_STEPS = {verb.code for verb in VERBS.values() if not verb.roles}
PERMISSIONS = sorted(labels.PERMISSIONS.keys() - _STEPS)


class Command(MainShardCommand):
    help = "Grant or revoke a role's permission for an action (as the owner role). Without one, nobody can perform it."

    def add_arguments(self, parser: ArgumentParser) -> None:
        verbs = parser.add_subparsers(dest="what", required=True)
        for word, text in (
            ("give", "allow a role to perform an action"),
            ("take", "revoke a role's permission for an action"),
        ):
            subparser = verbs.add_parser(word, help=text)
            subparser.add_argument("role", choices=ROLES)
            subparser.add_argument("verb", help="the action, such as redrive")
            subparser.add_argument("--reason", required=True, help="why, for the audit log")
        verbs.add_parser("list", help="list all permissions")

    def handle(self, *args: Any, **options: Any) -> None:
        if options["what"] == "list":
            rows = fetch_all("SELECT role, verb FROM fencewatch.verb_right ORDER BY 1, 2", using="owner")
            useless = not_offered("permissions")
            lines = [f"{role}  {verb}" for role, verb in rows if verb not in useless]
            self.write_result(*lines, warnings=_unknown(rows))
            return
        role, verb, reason = options["role"], options["verb"], required_reason(options)
        is_given = options["what"] == "give"
        if is_given or verb not in _stored(role):
            _require_permission(verb)
        with warning_of_teams(self.stderr.write):
            changed = (give_right if is_given else take_right)(role=role, verb=verb, reason=reason)
        if not changed and not is_given:
            raise CommandError("this role does not have this permission. `fencewatch permission list` shows all.")
        stored = _stored(role)
        in_force = [one for one in stored if one in _offered() and is_offered(one)]
        self.write_result(
            "done" if changed else "this role already has this permission",
            f"Permissions of {role}: {', '.join(in_force) or 'none'}.",
            warnings=_unknown((role, one) for one in stored),
        )
        if is_given and verb not in in_force:
            self.stderr.write(f"{verb} allows nothing on an attached table.")


def _offered() -> list[str]:
    useless = not_offered("permissions")
    return [name for name in PERMISSIONS if name not in useless]


def _stored(role: str) -> list[str]:
    query = "SELECT verb FROM fencewatch.verb_right WHERE role = %s ORDER BY 1"
    return [verb for (verb,) in fetch_all(query, [role], using="owner")]


def _require_permission(verb: str) -> None:
    if verb in _STEPS:
        raise CommandError(
            f"{verb} has no permission of its own. Name the action of the request or batch, such as redrive."
        )
    if verb not in PERMISSIONS:
        hint = did_you_mean(verb, _offered()) or f" The permissions are {', '.join(_offered())}."
        raise CommandError(f"there is no such permission.{hint}")


def _unknown(stored: Iterable[Sequence[str]]) -> Iterator[str]:
    """Yield a warning for each stored pair of a role and a name that is no permission."""
    for role, verb in stored:
        if verb not in PERMISSIONS:
            yield (
                f"{role} has {verb}, which allows nothing in this version.{did_you_mean(verb, PERMISSIONS)}"
                " `fencewatch permission revoke` removes it."
            )
