"""The commands in the documents exist and have the options that are used there."""

import re
from argparse import ArgumentParser, _SubParsersAction

import pytest
from django.core.management import get_commands, load_command_class

from tests.docs.pages import PAGES, ROOT, code_of, name_of

COMMAND = re.compile(r"(?:^|[\s`(])(?:manage\.py|fencewatch) (?!fencewatch|import)([a-z_]+)([^#|;)>\n]*)", re.MULTILINE)
TARGET = re.compile(r"(?:^|[\s(`])make ([a-z][a-z-]*)(?!\S*=)")
BY_NAME = re.compile(
    r"""(?:(?:(?:pip[3x]?|tool) install|(?:uv|poetry|pdm) add)(?: [^\s`]+)*? |--(?:from|with)[ =]|(?:uvx|pipx run) )"""
    r"""['"]?fencewatch(?![\w./\[-]| @)|(?<![\w/])fencewatch\[[^\]]*\](?! @)""",
    re.IGNORECASE,
)


def parser_of(command: str) -> ArgumentParser:
    package = get_commands()[command]
    assert isinstance(package, str)
    return load_command_class(package, command).create_parser("fencewatch", command)


def unknown(command: str, words: list[str]) -> list[str]:
    """The subcommands and options among these words that a command does not have."""
    parser, wrong = parser_of(command), []
    for word in words:
        parts = [action for action in parser._actions if isinstance(action, _SubParsersAction)]
        if word.startswith("--"):
            wrong += [word] if word.partition("=")[0] not in parser._option_string_actions else []
        elif parts and re.fullmatch(r"[a-z-]+", word):
            if word not in parts[0].choices:
                return [*wrong, word]
            parser = parts[0].choices[word]
    return wrong


def test_every_command_exists_with_its_options() -> None:
    used = [(name_of(page), *found) for page in PAGES for code in code_of(page) for found in COMMAND.findall(code)]
    assert len(used) > 100
    for page, command, rest in used:
        assert command in get_commands(), f"{page}: there is no command {command}"
        words = re.sub(r'"[^"]*"', "…", rest).split()
        assert not unknown(command, words), f"{page}: {command} does not know {unknown(command, words)}"


def test_every_target_of_make_exists() -> None:
    targets = set(re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE))
    named = {target for page in PAGES for code in code_of(page) for target in TARGET.findall(code)}
    assert "test" in named
    assert named <= targets


@pytest.mark.parametrize(
    ("text", "is_by_name"),
    [
        ("pip install fencewatch", True),
        ("uv pip install --upgrade django Fencewatch==0.1", True),
        ('pip install "fencewatch[traces]"', True),
        ("uvx --python 3.15 --from fencewatch fencewatch demo", True),
        ("uvx fencewatch demo", True),
        ("poetry add fencewatch", True),
        ("Install `fencewatch[web]` there.", True),
        ("pip install '/path/to/fencewatch[web]'", False),
        ("pip install 'fencewatch[web] @ git+GIT_URL'", False),
        ("uvx --from '/path/to/fencewatch[demo]' fencewatch demo", False),
    ],
)
def test_an_install_by_name_is_recognized(text: str, is_by_name: bool) -> None:
    assert bool(BY_NAME.search(text)) == is_by_name


def test_no_document_or_message_installs_fencewatch_by_name() -> None:
    """On a package index, that name finds nothing, or somebody else's package."""
    files = [*PAGES, *(ROOT / "templates").rglob("*.html"), *(ROOT / "deploy").rglob("*.sh")]
    files += [file for top in ("dashboard", "deploy", "workitems") for file in (ROOT / top).rglob("*.py")]
    assert {name_of(file): found for file in files if (found := BY_NAME.findall(file.read_text()))} == {}
