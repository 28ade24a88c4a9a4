"""A command that serves several databases. Workers and keepers have a process for each, so none waits for another."""

import os
import sys
from collections.abc import Callable

from django.core.management.base import BaseCommand, CommandError
from django.db import OperationalError

from fencewatch.workitems.conf import environment
from fencewatch.workitems.db import shards
from fencewatch.workitems.maintenance.supervisor import Program, run


def served() -> tuple[str, ...]:
    """The databases of this command: the one that `--in` names, or all."""
    return (shards.current_shard(),) if environment.text("FENCEWATCH_IN") else shards.names()


def run_in_each(command: str, *words: str, tell: Callable[[str], None]) -> None:
    """Keep this command running in each database, until SIGTERM or SIGINT."""
    start = (sys.executable, "-P", "-m", "fencewatch", "--in")
    programs = {f"The {command} of {name}": Program((*start, name, command, *words), os.environ) for name in served()}
    run(programs, tell=tell, is_patient=True)


def in_each(command: BaseCommand, step: Callable[[], None]) -> None:
    """Do a step in one database after the other. Raises: CommandError at the end, if it failed in any."""
    if len(served()) == 1:
        step()
        return
    faults = []
    for name in served():
        command.stdout.write(f"In {name}:")
        try:
            with shards.on_shard(name):
                step()
        except CommandError as error:
            faults.append(f"In {name}: {error}")
        except OperationalError:
            faults.append(f"In {name}: the database did not answer. Run this again when it is back.")
    if faults:
        raise CommandError("\n".join(faults))
