"""An alias means the same as the original name, is shown in the help, and breaks no abbreviation."""

from argparse import ArgumentParser, _SubParsersAction
from collections.abc import Iterator
from typing import Any

import pytest
from django.core.management import load_command_class

from fencewatch.workitems.management.aliases import ALIASES
from tests.fixtures.warm import run_python

LINES = [
    "adopt --person ann bob --person cy",
    "database limit --minutes 10",
    "drill shop.refund --place staging",
    "job_type cut-over shop.refund --anyway --reason why",
    "notices test pager",
    "right give operator redrive --reason why",
    "right take operator redrive --reason why",
    "setup --person ann --people project",
    "tenant move north --to east --reason why --patience 5",
    "watch --url postgresql:///shop --person ann",
]


def parser_of(command: str) -> ArgumentParser:
    app = "fencewatch.dashboard" if command == "watch" else "fencewatch.workitems"
    return load_command_class(app, command).create_parser("fencewatch", command)


def with_subparsers(parser: ArgumentParser) -> Iterator[ArgumentParser]:
    yield parser
    for action in parser._actions:
        if isinstance(action, _SubParsersAction):
            yield from dict.fromkeys(action.choices.values())


def parse(command: str, *words: str) -> dict[str, Any]:
    return vars(parser_of(command).parse_args(words))


def test_each_alias_parses_as_the_original_and_is_in_the_help() -> None:
    tried = set()
    for words in map(str.split, LINES):
        aliases = ALIASES[words[0]]
        assert parse(*(aliases.get(word, word) for word in words)) == parse(*words)
        shown = "".join(parser.format_help() for parser in with_subparsers(parser_of(words[0])))
        assert [alias for alias in aliases.values() if alias not in shown] == []
        tried |= {(words[0], word) for word in words if word in aliases}
    assert tried == {(command, name) for command, aliases in ALIASES.items() for name in aliases}


@pytest.mark.parametrize("command", ALIASES)
def test_no_abbreviation_becomes_ambiguous(command: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def meanings(parser: ArgumentParser, word: str) -> list[str]:
        flags = parser._option_string_actions
        return [flags[word].dest] if word in flags else [flags[flag].dest for flag in flags if flag.startswith(word)]

    aliased = parser_of(command)
    monkeypatch.delitem(ALIASES, command)
    for before, after in zip(with_subparsers(parser_of(command)), with_subparsers(aliased), strict=True):
        for word in {flag[:end] for flag in before._option_string_actions for end in range(3, len(flag) + 1)}:
            if len(meanings(before, word)) == 1:
                assert meanings(after, word) == meanings(before, word), word


@pytest.mark.programs
def test_manage_py_knows_the_aliases() -> None:
    ended = run_python("manage.py", "help", "permission")
    assert "give (grant)" in ended.stdout, ended.stderr
