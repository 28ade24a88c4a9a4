"""`fencewatch tenant`: add, name, list and move tenants, and rotate their digest keys."""

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError
from django.db import IntegrityError, connections

from fencewatch.workitems.cluster.sharding import joining, metadata_sync
from fencewatch.workitems.db import shards
from fencewatch.workitems.db.tenancy import label_tenant
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.management import tenant_move
from fencewatch.workitems.management.arguments import new_name
from fencewatch.workitems.management.cross_shard import decided
from fencewatch.workitems.management.terminal import PlainCommand
from fencewatch.workitems.operations.rotation import (
    RESOLVE_DAYS,
    redigest,
    retire_tenant_key,
    rotate_tenant_key,
    rows_left,
)
from fencewatch.workitems.text.times import duration_in


class Command(PlainCommand):
    help = "Add, name, list and move tenants, and rotate their digest keys (as the owner role)."

    def add_arguments(self, parser: ArgumentParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True)
        add = verbs.add_parser("add", help="add a tenant")
        add.add_argument("tenant_id", type=new_name)
        add.add_argument(
            "--label", default="", help="its name on the pages, which must not contain the id (default: its digest)"
        )
        add.add_argument("--to", metavar="DATABASE", help="the database in which it lives (default: main)")
        label = verbs.add_parser("label", help="change the name of a tenant on the pages")
        label.add_argument("tenant_id")
        label.add_argument("label", help="must not contain the id; '' shows the digest")
        verbs.add_parser("list", help="list all tenants")
        rotate = verbs.add_parser("rotate-key", help="make a new digest key for new items")
        redigest_ = verbs.add_parser("redigest", help="compute the digests of older items again with the newest key")
        retire = verbs.add_parser("retire-key", help="delete an old key that nothing uses any more")
        for subparser in (rotate, redigest_, retire):
            subparser.add_argument("tenant_id")
            subparser.add_argument("--reason", required=True, help="why, for the audit log")
        redigest_.add_argument(
            "--resolve-days",
            type=duration_in("days", example=30),
            default=RESOLVE_DAYS,
            help=f"how long old links work (default: {RESOLVE_DAYS})",
        )
        redigest_.add_argument("--batch", type=int, default=1_000, help="rows in one transaction (default: 1000)")
        retire.add_argument("version", type=int)
        tenant_move.add_verbs(verbs)

    def handle(self, *args: Any, **options: Any) -> None:
        try:
            match options["verb"]:
                case "add":
                    to = options["to"] or shards.current_shard()
                    with decided(self.stderr.write):
                        digest = joining.add_tenant(tenant_id=options["tenant_id"], label=options["label"], to=to)
                    self.stdout.write(f"added {show(digest, prefix='tn')}")
                case "label":
                    with decided(self.stderr.write):
                        if not label_tenant(tenant_id=options["tenant_id"], label=options["label"]):
                            raise CommandError("there is no such tenant. `fencewatch tenant list` shows all.")
                    self.stdout.write("done")
                case "rotate-key":
                    with shards.on_shard(joining.home_of(options["tenant_id"])):
                        version = rotate_tenant_key(tenant_id=options["tenant_id"], reason=_reason(options))
                    self.stdout.write(
                        f"new items use key version {version}. `fencewatch tenant redigest` updates older ones"
                    )
                case "redigest":
                    with shards.on_shard(joining.home_of(options["tenant_id"])):
                        self._redigest(options)
                case "retire-key":
                    with shards.on_shard(joining.home_of(options["tenant_id"])):
                        self._retire(options)
                case "list":
                    self._list()
                case "move":
                    tenant_move.move(options, reason=_reason(options), say=self.stdout.write)
                case "recover":
                    self.stdout.write(tenant_move.recover(options, reason=_reason(options)))
        except FencewatchError as error:
            raise CommandError(str(error)) from None
        except IntegrityError:
            raise CommandError(
                "nothing was changed. The tenant already exists, or the label contains the id or has more than 60"
                " characters."
            ) from None

    def _redigest(self, options: dict[str, Any]) -> None:
        if not 1 <= options["batch"] <= 10_000 or not 0 <= options["resolve_days"] <= 3_650:
            raise CommandError("--batch must be from 1 to 10,000, and --resolve-days from 0 to 3,650.")
        tenant_id, total = options["tenant_id"], 0
        for batch in redigest(
            tenant_id=tenant_id,
            resolve_days=options["resolve_days"],
            batch=options["batch"],
            reason=_reason(options),
        ):
            total = batch.total
            if options["verbosity"] > 1:
                self.stdout.write(f"{total:,} rows so far")
        self.stdout.write(f"{total:,} rows updated; their old links work for {options['resolve_days']} days")
        if rows_left(tenant_id=tenant_id):
            raise CommandError("some rows were locked. Run the command again.")

    def _retire(self, options: dict[str, Any]) -> None:
        version = options["version"]
        answer = retire_tenant_key(tenant_id=options["tenant_id"], version=version, reason=_reason(options))
        if answer is None:
            raise CommandError("there is no such tenant or key. `fencewatch tenant list` shows all.")
        if answer.is_newest:
            raise CommandError("new items use this key. Run `fencewatch tenant rotate-key` first.")
        if answer.rows_left:
            raise CommandError("some items still use this key. Run `fencewatch tenant redigest` first.")
        if answer.tombstones_left:
            raise CommandError(
                f"{answer.tombstones_left:,} removed items still need this key. Without it, they could be enqueued and"
                " run a second time."
            )
        self.stdout.write(f"key version {version} is deleted")

    def _list(self) -> None:
        if not shards.is_sharded():
            for digest, label, versions, _, _ in _tenants():
                self.stdout.write(f"{show(bytes(digest), prefix='tn')}  key {versions}  {label or '-'}")
            return
        answers = shards.query_each(_tenants, seconds=metadata_sync.SECONDS)
        lines: dict[bytes, list[tuple[bool, int, str]]] = {}
        for name, tenants in answers.found.items():
            for digest, label, versions, lives_in, moves in tenants:
                line = f"key {versions or '?'}  {'lost ' * (lives_in == name)}in {lives_in or name}  {label or '-'}"
                lines.setdefault(bytes(digest), []).append((lives_in is None, moves, line))
        for digest, said in lines.items():  # its own database knows best, and then the one that knows of most moves
            self.stdout.write(f"{show(digest, prefix='tn')}  {max(said)[2]}")
        if answers.missing:
            self.stderr.write(metadata_sync.about(answers.missing))


def _tenants() -> list[Any]:
    with connections["owner"].cursor() as cursor:
        cursor.execute(
            "SELECT t.tenant_digest, t.label, string_agg(k.version::text, ', ' ORDER BY k.version), t.lives_in, t.moves"
            " FROM fencewatch.tenant t LEFT JOIN fencewatch.tenant_key k USING (tenant_id)"
            " GROUP BY t.tenant_id ORDER BY t.created_at"
        )
        return list(cursor.fetchall())


def _reason(options: dict[str, Any]) -> str:
    if not options["reason"].strip():
        raise CommandError("enter a reason.")
    return str(options["reason"])
