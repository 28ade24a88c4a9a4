from argparse import SUPPRESS
from contextlib import nullcontext
from functools import cache, partial
from typing import Any

from django.core.checks import Tags
from django.core.management.base import CommandError, CommandParser
from django.core.management.commands import migrate
from django.db import connections, transaction

from fencewatch.workitems.db.guards import install, locks, placeholder, preconditions, versions
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import joining, metadata_sync
from fencewatch.workitems.maintenance.per_shard import selected
from fencewatch.workitems.management.cross_shard import usable
from fencewatch.workitems.management.terminal import PlainCommand


class Command(PlainCommand, migrate.Command):
    """Django's `migrate`, run on every shard as the schema's owner role, after checking that each can be migrated."""

    requires_system_checks = (Tags.files, Tags.database, Tags.models)

    def add_arguments(self, parser: CommandParser) -> None:
        super().add_arguments(parser)
        parser.set_defaults(database="owner")
        parser.add_argument("--as-template", action="store_true", help=SUPPRESS)  # used by features/project/upgrade.py

    def handle(self, *args: Any, **options: Any) -> None:
        names, faults = usable()
        for name in names:  # check every shard first, so that a refusal changes none
            with shards.on_shard(name):
                preconditions.require(using=options["database"])
        for name in names:
            if options["verbosity"] and shards.is_sharded():
                self.stdout.write(f"The database {name}:")
            with shards.on_shard(name):
                self._migrate(*args, **options)
        if len(selected()) > 1 and not (options["plan"] or options["check_unapplied"]):
            joining.renew()  # new columns get main's values
        if faults:
            raise CommandError(f"Not migrated: {', '.join(faults)}. {metadata_sync.about(faults)} Then run this again.")

    def _migrate(self, *args: Any, **options: Any) -> None:
        using = options["database"]
        say_once = cache(lambda: self.stderr.write("Waiting for another run that migrates this database ..."))
        with locks.advisory_lock("fencewatch.migrate", using=using, while_waiting=say_once):
            if versions.is_newer(using=using):
                self.stdout.write(f"Nothing to do: {versions.NEWER}")
                return
            # A test may be waiting for its first schema with a snapshot open, for which a concurrent index build would
            # wait in turn. Within a transaction, indexes are built plainly.
            with connections[using].cursor() as cursor:
                is_for_test = options["as_template"] and versions.read(cursor) is None
            install.make_schema(using=using)
            # A short lock timeout, for Django's own migrations too: workers would queue up behind a waiting lock.
            with locks.timeout("3s", using=using), transaction.atomic(using=using) if is_for_test else nullcontext():
                locks.retrying(partial(super().handle, *args, **options), using=using)
            with connections[using].cursor() as cursor:
                if options["as_template"]:  # parallel tests copy this database, which must not count as a restore
                    cursor.execute("UPDATE fencewatch.epoch SET installation = NULL, identity = NULL")
                if options["verbosity"] and placeholder.exists(cursor):
                    self.stdout.write(placeholder.UNDONE)
