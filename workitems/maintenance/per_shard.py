"""Running a command on every shard. Workers and keepers get one process per shard, so that no shard delays another."""

import os
import sys
from collections.abc import Callable

from django.core.management.base import BaseCommand, CommandError
from django.db import OperationalError

from fencewatch.workitems.conf import environment
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.maintenance.supervisor import Program, run


def served() -> tuple[str, ...]:
    """Return the shards that this process serves: the one named by `fencewatch --in SHARD`, or else all of them."""
    return (shards.current_shard(),) if environment.text("FENCEWATCH_IN") else shards.names()


def selected() -> tuple[str, ...]:
    """Return the shards that an admin command covers: all, unless `fencewatch --in` or `on_shard` selects one."""
    is_one = os.environ.get("FENCEWATCH_IN") or shards.current_shard() != shards.MAIN
    return (shards.current_shard(),) if is_one else shards.names()


def run_in_each(command: str, *words: str, tell: Callable[[str], None]) -> None:
    """Run `fencewatch COMMAND WORDS…` once per shard, restarting any process that exits, until SIGTERM or SIGINT."""
    start = (sys.executable, "-P", "-m", "fencewatch", "--in")
    programs = {f"The {command} of {name}": Program((*start, name, command, *words), os.environ) for name in served()}
    run(programs, tell=tell, is_patient=True)


def in_each(command: BaseCommand, step: Callable[[], None]) -> None:
    """Run one step of a management command on each shard in turn. Raise CommandError at the end if any failed."""
    if len(served()) == 1:
        step()
        return
    errors = []
    for name in served():
        command.stdout.write(f"In {name}:")
        try:
            with shards.on_shard(name):
                step()
        except CommandError as error:
            errors.append(f"In {name}: {error}")
        except OperationalError:
            errors.append(f"In {name}: the database did not answer. Run this again when it is back.")
    if errors:
        raise CommandError("\n".join(errors))
