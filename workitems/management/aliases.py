"""Conventional aliases for unusually named commands, subcommands and flags, such as `--force` for `--anyway`.

Both names work. Django finds commands by module name, so a command's alias also needs a module in commands/ that
re-exports the command's class.
"""

from argparse import ArgumentParser, _SubParsersAction

ALIASES = {
    "adopt": {"--person": "--user"},
    "database": {"database": "shard"},
    "drill": {"--place": "--environment"},
    "job_type": {"--anyway": "--force"},
    "notices": {"notices": "notifications"},
    "right": {"right": "permission", "give": "grant", "take": "revoke"},
    "setup": {"--person": "--user", "--people": "--accounts"},
    "tenant": {"--patience": "--timeout"},
    "watch": {"--person": "--user"},
}
"""For each command, the alias of each original name."""


def add_aliases(command: str, parser: ArgumentParser) -> None:
    """Add a command's aliases to its parser and to its help. The parsed options are the same with either name."""
    aliases = ALIASES.get(command, {})
    if command in aliases:
        parser.epilog = f"`fencewatch {aliases[command]}` and `fencewatch {command}` are the same command."
    _add(aliases, parser)


def _add(aliases: dict[str, str], parser: ArgumentParser) -> None:
    flags = parser._option_string_actions
    for flag in aliases.keys() & flags.keys():
        alias = aliases[flag]
        for prefix in (alias[:end] for end in range(3, len(alias))):
            # An abbreviation that is unique without the alias, such as --u for --undo, stays valid as an exact match.
            if len(matches := {action for name, action in flags.items() if name.startswith(prefix)}) == 1:
                flags[prefix] = matches.pop()
        flags[alias] = flags[flag]
        flags[flag].option_strings = [*flags[flag].option_strings, alias]
    for action in parser._actions:
        if isinstance(action, _SubParsersAction):
            for name, subparser in list(action.choices.items()):
                _add(aliases, subparser)
                if name in aliases:
                    action.choices[aliases[name]] = subparser
                    subparser.set_defaults(**{action.dest: name})
            for entry in action._choices_actions:
                entry.metavar = f"{entry.dest} ({aliases[entry.dest]})" if entry.dest in aliases else entry.metavar
