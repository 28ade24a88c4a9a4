"""`fencewatch drift`: compare the database's schema and privileges with those that this version expects."""

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError

from fencewatch.compat.commands import add_flags
from fencewatch.workitems.db.guards import drift, install, versions
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.management.cross_shard import usable
from fencewatch.workitems.management.terminal import PlainCommand


class Command(PlainCommand):
    help = (
        "Compare the database's roles, privileges, policies, triggers, functions, columns, constraints and indexes with"
        " this version, and list the differences. Exits with 1 if there are any. Runs as the owner role and reads no"
        " items."
    )

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--install",
            action="store_true",
            help="first reinstall functions, triggers, policies and table privileges; briefly locks the work table",
        )
        parser.add_argument(
            "--write", action="store_true", help="for developers: write the manifest from this database"
        )
        add_flags("drift", parser)

    def handle(self, *args: Any, **options: Any) -> None:
        names, faults = usable()
        wrong = [metadata_sync.about(faults)] if faults else []
        for name in names:
            mark = f"{name}: " if shards.is_sharded() else ""
            try:
                with shards.on_shard(name):
                    self._compare(options, mark=mark)
            except CommandError as error:
                wrong.append(f"{mark}{error}")
        if wrong:
            raise CommandError("\n".join(wrong))

    def _compare(self, options: dict[str, Any], *, mark: str) -> None:
        if versions.is_newer():
            raise CommandError(f"{versions.NEWER} Run this command with the newer version.")
        if not install.is_current():
            raise CommandError("this database belongs to another version. Run `fencewatch migrate` first.")
        if options["write"]:
            drift.MANIFEST.write_text(drift.live().text, encoding="utf-8")
            self.stdout.write(f"written: {drift.MANIFEST}")
            return
        if options["install"]:
            install.install(again=True)
        found, weaker = drift.compare()
        for sentence in weaker:
            self.stdout.write(f"{mark}note: {sentence}")
        for difference in found:
            self.stderr.write(mark + difference.sentence)
        if found:
            here, there = drift.live().server, drift.manifest().server
            worded = f" The manifest is from PostgreSQL {there}. PostgreSQL {here} may write the same rule differently."
            raise CommandError(
                f"{len(found):,} differences. Find out who changed the database and why. `fencewatch drift --install`"
                " installs functions, triggers, policies and table privileges again. The script of `fencewatch roles`"
                f" repairs the roles.{worded if here != there else ''}"
            )
        self.stdout.write(f"{mark}{len(drift.manifest().objects):,} objects, no differences")
