"""The base class of all commands, which keeps untrusted text from sending escape sequences to the terminal."""

import sys
import traceback
from collections.abc import Callable, Iterable
from typing import Any, Literal

from django.core.checks import Tags
from django.core.management.base import BaseCommand, CommandError, CommandParser, OutputWrapper
from django.core.management.color import Style, no_style

from fencewatch.workitems.conf import start_up
from fencewatch.workitems.management.aliases import add_aliases
from fencewatch.workitems.text.control_characters import escaped


class _Escaping(OutputWrapper):
    def write(self, msg: str = "", style_func: Callable[[str], str] | None = None, ending: str | None = None) -> None:  # type: ignore[override]
        super().write(escaped(msg), style_func, ending)


class PlainCommand(BaseCommand):
    """A management command that escapes control characters in its output, errors and tracebacks.

    Django's `self.style` adds no colour here, because its colour codes would be escaped too. For colour, write
    `self.stdout.write(text, style_func=self.colours.ERROR)`.
    """

    # Django's checks of URLs and templates import every page, so they are left to `web` and `check`.
    requires_system_checks: list[str] | tuple[str, ...] | Literal["__all__"] = (Tags.files,)
    style = no_style()
    colours: Style
    expected_errors: tuple[type[Exception], ...] = ()  # printed as one line, like CommandError

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.stderr.style_func = self.colours.ERROR

    def __setattr__(self, name: str, value: Any) -> None:
        """Wrap each output stream that Django assigns, so that it escapes text. Store Django's `style` as `colours`."""
        if type(value) is OutputWrapper:
            value = _Escaping(vars(value)["_out"])
        super().__setattr__("colours" if name == "style" else name, value)

    def create_parser(self, prog_name: str, subcommand: str, **options: Any) -> CommandParser:
        """Return the command's parser, with its aliases."""
        parser = super().create_parser(prog_name, subcommand, **options)
        add_aliases(type(self).__module__.rpartition(".")[2], parser)
        return parser

    def execute(self, *args: Any, **options: Any) -> Any:
        """Run the command, and turn `expected_errors` into CommandError."""
        try:
            return super().execute(*args, **options)
        except self.expected_errors as error:
            raise CommandError(str(error)) from None

    def run_from_argv(self, argv: list[str]) -> None:
        """Run from the command line, with an exception hook that escapes tracebacks."""
        if sys.excepthook is sys.__excepthook__:
            sys.excepthook = _print_traceback
        start_up.end()
        super().run_from_argv(argv)

    def write_result(self, *lines: str, warnings: Iterable[str] = ()) -> None:
        """Print what was done and the state that results, and on stderr why it may not have the intended effect."""
        for line in lines:
            self.stdout.write(line)
        for warning in warnings:
            self.stderr.write(warning)

    def write_script(self, text: str) -> None:
        """Print an SQL script. Escape control characters only on a terminal, so that a saved script stays exact."""
        OutputWrapper.write(self.stdout, escaped(text) if self.stdout.isatty() else text)


def _print_traceback(*error: Any) -> None:
    sys.stderr.write(escaped("".join(traceback.format_exception(*error))))
