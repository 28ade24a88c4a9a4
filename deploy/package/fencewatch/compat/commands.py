"""The deprecated subcommands, flags and JSON keys that the commands had in the first release."""

from argparse import SUPPRESS, Action, ArgumentParser, Namespace
from typing import Any

from django.core.management import load_command_class

from fencewatch.compat import variables, warn

FLAGS = {"work": {"--ask": "--request"}, "drift": {"--lay": "--install"}}
"""The new name of each old flag, by command."""
STATES = {**dict.fromkeys(("check", "approve", "reject"), ("failed_terminal",)), "replace": ("queued",)}
"""Extra values of --state that these `work` subcommands accept. The database then refuses the action as inapplicable."""
KEYS = {
    "work": {"honest_claim": "duplicate_risk"},
    "runs": {"stands": "status", "counts_until": "valid_until"},
    "payload": {"stands": "status", "counts_until": "valid_until"},
    "requests": {"stands": "status", "rests_on": "evidence", "barred": "refusal"},
    "producer list": {"stands": "status"},
}
"""The new name of each old JSON key, by command or by the key of a nested object in the output of `work`."""
_STANDS = {"checks": "looks", "checked": "looked", "void": "waits"}


class _OldFlag(Action):
    def __call__(self, parser: ArgumentParser, namespace: Namespace, values: Any, flag: str | None = None) -> None:
        warn(str(flag), self.const)
        setattr(namespace, self.const.removeprefix("--"), True)


def add_flags(command: str, parser: ArgumentParser) -> None:
    """Make a command accept the flags that it had in the first release, without showing them in its help."""
    for old, new in FLAGS[command].items():
        parser.add_argument(old, action=_OldFlag, nargs=0, const=new, default=SUPPRESS, help=SUPPRESS)


def add_scope_verbs(parser: Any) -> None:
    """Let `fencewatch worker` accept the subcommands that moved to `fencewatch worker_scope`, hidden from help."""
    load_command_class("fencewatch.workitems", "worker_scope").add_arguments(parser)
    verbs = parser._actions[-1]
    verbs.required, verbs.help = False, SUPPRESS
    parser.add_argument("--skip-checks", action="store_true", help=SUPPRESS)  # Django adds it only if there are checks


def run_scope_verb(options: dict[str, Any]) -> None:
    """Run the deprecated `worker allow`, `worker withdraw` or `worker list` as `worker_scope …`, with a warning."""
    warn(f"worker {options['what']}", f"worker_scope {options['what']}")
    load_command_class("fencewatch.workitems", "worker_scope").execute(**{**options, "skip_checks": True})


def with_old_keys(kind: str, facts: dict[str, Any]) -> dict[str, Any]:
    """Return a command's JSON output with the keys and values of the first release added, in nested objects too."""
    old = {name: facts[new] for name, new in KEYS.get(kind, {}).items() if new in facts}
    if "stands" in old:
        old["stands"] = _STANDS.get(old["stands"], old["stands"])
    for part in facts.keys() & KEYS.keys() if kind == "work" else ():
        if isinstance(facts[part], list):
            old[part] = [with_old_keys(part, one) for one in facts[part]]
        elif facts[part]:
            old[part] = with_old_keys(part, facts[part])
    return facts | old


def condition(name: str) -> str:
    """Return the name under which JSON output reports an item's condition, such as `without_progress`.

    The first release called that condition `lying`, under the same JSON key, so the output cannot carry both names. A
    process that is still configured through the old variable DATABASE_URL gets the old name.
    """
    return "lying" if name == "without_progress" and "DATABASE_URL" in variables.used else name
