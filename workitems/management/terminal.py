"""Output of commands. Text of producers, providers and other people must not control the terminal that shows it."""

import sys
import traceback
from collections.abc import Callable
from typing import Any

from django.core.management.base import BaseCommand, CommandError, CommandParser, OutputWrapper
from django.core.management.color import Style, no_style

from fencewatch.workitems.management.aliases import add_aliases
from fencewatch.workitems.text.control_characters import escaped


class _Escaping(OutputWrapper):
    def write(self, msg: str = "", style_func: Callable[[str], str] | None = None, ending: str | None = None) -> None:  # type: ignore[override]
        super().write(escaped(msg), style_func, ending)


class PlainCommand(BaseCommand):
    """A command that writes control characters as escapes: in its output, its errors and its tracebacks.

    Colours inside a text would be escaped too, so `style` has none. Pass one of `colours` as the `style_func` of `write`.
    """

    style = no_style()
    colours: Style
    expected_errors: tuple[type[Exception], ...] = ()  # printed as one line, like CommandError

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.stderr.style_func = self.colours.ERROR

    def __setattr__(self, name: str, value: Any) -> None:
        """Django sets the streams and the style when it makes a command, and again when it runs one."""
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
        """Run as the command of this process."""
        if sys.excepthook is sys.__excepthook__:
            sys.excepthook = _print_traceback
        super().run_from_argv(argv)

    def write_script(self, text: str) -> None:
        """Write SQL. A file or a pipe gets it exactly, because an escape would change a name or a value in it."""
        OutputWrapper.write(self.stdout, escaped(text) if self.stdout.isatty() else text)


def _print_traceback(*error: Any) -> None:
    sys.stderr.write(escaped("".join(traceback.format_exception(*error))))
