"""The commands, with their subcommands and arguments, from their parsers."""

import argparse
import textwrap
from collections.abc import Iterator

from django.core.management import BaseCommand, get_commands, load_command_class

from tests.docs.reference import table

OF_DJANGO = {flag for action in BaseCommand().create_parser("", "")._actions for flag in action.option_strings}


def markdown() -> str:
    commands: dict[type, list[str]] = {}
    for name, app in sorted(get_commands().items()):
        if str(app).startswith("fencewatch"):
            commands.setdefault(type(load_command_class(app, name)), []).append(name)
    by_name = {kind.__module__.rpartition(".")[2]: (kind(), names) for kind, names in commands.items()}
    index = [
        (f"[`{name}`](#fencewatch-{name})", _first_sentence(one.help)) for name, (one, _) in sorted(by_name.items())
    ]
    parts = [table(("command", "purpose"), index)]
    for name, (command, names) in sorted(by_name.items()):
        parser = command.create_parser("fencewatch", name)
        parts += _described(f"fencewatch {name}", parser, command.help, [one for one in names if one != name], "##")
    return "\n\n".join(part for part in parts if part) + "\n"


def _described(title: str, parser: argparse.ArgumentParser, text: str, aliases: list[str], level: str) -> Iterator[str]:
    yield f"{level} `{title}`"
    for paragraph in text.strip().split("\n\n"):
        is_example = paragraph.startswith(" ")
        yield f"```sh\n{textwrap.dedent(paragraph)}\n```" if is_example else paragraph
    yield " ".join(f"Alias: `{alias}`." for alias in aliases)
    shown = [
        action
        for action in parser._actions
        if action.help != argparse.SUPPRESS and not OF_DJANGO & {*action.option_strings}
    ]
    if arguments := [action for action in shown if not isinstance(action, argparse._SubParsersAction)]:
        yield table(("argument", "meaning"), ((_spelled(action), _meaning(action)) for action in arguments))
    for group in (action for action in shown if isinstance(action, argparse._SubParsersAction)):
        for choice in (choice for choice in group._choices_actions if choice.help != argparse.SUPPRESS):
            subparser = group.choices[choice.dest]
            others = [name for name, one in group.choices.items() if one is subparser and name != choice.dest]
            purpose = subparser.description or _sentence(choice.help or "")
            yield from _described(f"{title} {choice.dest}", subparser, purpose, others, "###")


def _spelled(action: argparse.Action) -> str:
    value = str(action.metavar or action.dest.upper()) + (" …" if action.nargs in ("*", "+") else "")
    if not action.option_strings:
        return f"`[{value}]`" if action.nargs in ("?", "*") else f"`{value}`"
    return ", ".join(f"`{flag}`" if action.nargs == 0 else f"`{flag} {value}`" for flag in action.option_strings)


def _meaning(action: argparse.Action) -> str:
    parts = [_sentence((action.help or "") % (vars(action) | {"prog": "fencewatch"}))]
    parts += [f"One of {', '.join(f'`{choice}`' for choice in action.choices)}."] if action.choices else []
    parts += ["Required."] if action.option_strings and action.required else []
    return " ".join(parts)


def _sentence(text: str) -> str:
    return text and f"{text[0].upper()}{text[1:].rstrip('.')}."


def _first_sentence(text: str) -> str:
    return _sentence(" ".join(text.split()).partition(". ")[0])
