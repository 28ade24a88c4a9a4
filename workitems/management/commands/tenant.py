"""`fencewatch tenant`: add, name, list and move tenants, and rotate their digest keys."""

import shlex
from argparse import ArgumentParser
from collections.abc import Iterator
from typing import Any

from django.core.management.base import CommandError
from django.db import IntegrityError

from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db.statements import fetch_row
from fencewatch.workitems.db.tenancy import label_tenant
from fencewatch.workitems.db.tenant_names import tenant_words
from fencewatch.workitems.errors import FencewatchError, UnknownTenant
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.moving import recovery
from fencewatch.workitems.features.cluster.moving.move import PATIENCE_SECONDS, Move
from fencewatch.workitems.features.cluster.sharding import joining, metadata_sync
from fencewatch.workitems.features.cluster.sharding.tenant_list import tenant_lines
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.management.arguments import new_name, required_reason
from fencewatch.workitems.management.cross_shard import decided
from fencewatch.workitems.management.names import TENANT_HELP, tenant_id_of, tenant_names
from fencewatch.workitems.management.terminal import PlainCommand
from fencewatch.workitems.operations.rotation import (
    RESOLVE_DAYS,
    old_keys,
    redigest,
    retire_tenant_key,
    rotate_tenant_key,
    rows_left,
)
from fencewatch.workitems.text.invisible import plain
from fencewatch.workitems.text.times import duration_in


class Command(PlainCommand):
    help = "Add, name, list and move tenants, and rotate their digest keys (as the owner role)."
    expected_errors = (FencewatchError,)

    def add_arguments(self, parser: ArgumentParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True)
        add = verbs.add_parser("add", help="add a tenant")
        add.add_argument("tenant_id", type=new_name)
        add.add_argument("--label", default="", help="display name, without the id in it (default: its digest)")
        add.add_argument("--to", metavar="DATABASE", help="the shard for the tenant (default: main)")
        label = verbs.add_parser("label", help="change a tenant's display name")
        label.add_argument("tenant_id", metavar="TENANT", help=TENANT_HELP)
        label.add_argument("label", help="must not contain the id; '' shows the digest")
        verbs.add_parser("list", help="list all tenants")
        rotate = verbs.add_parser("rotate-key", help="create a new digest key for new items")
        redigest_ = verbs.add_parser("redigest", help="recompute the digests of older items with the newest key")
        retire = verbs.add_parser("retire-key", help="delete an old key, unless an item or a tombstone needs it")
        for subparser in (rotate, redigest_, retire):
            subparser.add_argument("tenant_id", metavar="TENANT", help=TENANT_HELP)
            subparser.add_argument("--reason", required=True, help="why, for the audit log")
        redigest_.add_argument(
            "--resolve-days",
            type=duration_in("days", example=30),
            default=RESOLVE_DAYS,
            help=f"how long old links work (default: {RESOLVE_DAYS})",
        )
        redigest_.add_argument("--batch", type=int, default=1_000, help="rows in one transaction (default: 1000)")
        retire.add_argument("version", type=int)
        _add_move_verbs(verbs)

    def handle(self, *args: Any, **options: Any) -> None:
        if options["verb"] not in ("add", "list"):
            options["tenant_id"] = tenant_id_of(options["tenant_id"])
        try:
            match options["verb"]:
                case "add":
                    _require_unused(options["tenant_id"])
                    _require_no_other_id(options["label"], of=options["tenant_id"])
                    to = options["to"] or shards.current_shard()
                    with decided(self.stderr.write):
                        digest = joining.add_tenant(tenant_id=options["tenant_id"], label=options["label"], to=to)
                    self.stdout.write(f"added {show(digest, prefix='tn')}")
                    self.write_result(warnings=_warnings_of_label(options["label"], digest))
                    if is_mirror():
                        self.stderr.write("No scan has found this tenant in the attached table yet. Check its id.")
                case "label":
                    _require_no_other_id(options["label"], of=options["tenant_id"])
                    with decided(self.stderr.write):
                        self._label(options["tenant_id"], options["label"])
                case "rotate-key":
                    with shards.on_shard(joining.home_of(options["tenant_id"])):
                        version = rotate_tenant_key(tenant_id=options["tenant_id"], reason=required_reason(options))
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
                    lines, unreachable = tenant_lines()
                    for line in lines:
                        self.stdout.write(line)
                    if unreachable:
                        self.stderr.write(metadata_sync.about(unreachable))
                case "move":
                    self._move(options)
                case "recover":
                    tenant, to, reason = options["tenant_id"], options["to"], required_reason(options)
                    metadata_sync.sync()
                    self.stdout.write(
                        recovery.recover(tenant_id=tenant, to=to, reason=reason, is_empty=options["empty"])
                    )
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
            reason=required_reason(options),
        ):
            total = batch.total
            if options["verbosity"] > 1:
                self.stdout.write(f"{total:,} rows so far")
        self.stdout.write(f"{total:,} rows updated; their old links work for {options['resolve_days']} days")
        if rows_left(tenant_id=tenant_id):
            raise CommandError("some rows were locked. Run the command again.")
        keys = old_keys(tenant_id=tenant_id)
        self.stdout.write("the rotation is complete" if keys else "the tenant has no older key")
        for version, tombstones in keys.items():
            if tombstones:
                self.stdout.write(_why_key_stays(version, tombstones))
            else:
                retire = f"fencewatch tenant retire-key {shlex.quote(tenant_id)} {version} --reason REASON"
                self.stdout.write(f"key version {version} is unused. This deletes it: {retire}")

    def _retire(self, options: dict[str, Any]) -> None:
        version = options["version"]
        answer = retire_tenant_key(tenant_id=options["tenant_id"], version=version, reason=required_reason(options))
        if answer is None:
            raise CommandError("there is no such tenant or key. `fencewatch tenant list` shows all.")
        if answer.is_newest:
            raise CommandError("new items use this key. Run `fencewatch tenant rotate-key` first.")
        if answer.rows_left:
            raise CommandError("some items still use this key. Run `fencewatch tenant redigest` first.")
        if answer.tombstones_left:
            raise CommandError(f"{_why_key_stays(version, answer.tombstones_left)} Nothing is left to do.")
        self.stdout.write(f"key version {version} is deleted")

    def _label(self, tenant_id: str, label: str) -> None:
        if not label_tenant(tenant_id=tenant_id, label=label):
            raise UnknownTenant
        query = "SELECT tenant_digest, label FROM fencewatch.tenant WHERE tenant_id = %s"
        digest, label = fetch_row(query, [tenant_id], using="owner")
        warnings = _warnings_of_label(label, bytes(digest))
        self.write_result("done", f"The tenant is {tenant_words(digest, label)}.", warnings=warnings)

    def _move(self, options: dict[str, Any]) -> None:
        reason = required_reason(options)
        if not 1 <= options["patience"] <= 86_400:
            raise CommandError("--patience must be from 1 to 86,400 seconds.")
        metadata_sync.sync()
        tables = [] if options["without_tables"] else options["with_table"]
        flags = {flag: options[flag] for flag in ("tenant_id", "to", "patience")}
        Move(reason=reason, tables=tables, say=self.stdout.write, **flags).run()


def _require_unused(tenant_id: str) -> None:
    """Refuse a new id under which another tenant is printed. That name would then mean neither of them."""
    names, _ = tenant_names()
    if tenant_id not in names.ids and (others := names.printed_as(tenant_id)):
        raise CommandError(
            f"nothing was changed, because this is a name of the tenant {tenant_words(others[0], names.labels[others[0]])}."
            " If you do mean a new tenant, first give that one another label."
        )


def _require_no_other_id(label: str, *, of: str) -> None:
    """Refuse a label that is another tenant's id. That name would then mean neither of them."""
    names, _ = tenant_names()
    others = (digest for tenant_id, digest in names.ids.items() if tenant_id != of and plain(tenant_id) == plain(label))
    if label and (other := next(others, None)):
        raise CommandError(
            f"nothing was changed, because this label is the id of the tenant {tenant_words(other, names.labels[other])}."
            " Choose another label."
        )


def _warnings_of_label(label: str, digest: bytes) -> Iterator[str]:
    """Yield a warning if the label of the tenant `digest` is also a name of another one."""
    if not label:
        return
    names, _ = tenant_names()
    if any(other != digest for other in names.printed_as(label)):
        yield "Another tenant has this name too, so it will be refused as ambiguous. Choose another label."


def _why_key_stays(version: int, tombstones: int) -> str:
    return (
        f"key version {version} stays as long as the tenant: {tombstones:,} removed items still need this key. Without"
        " it, they could be enqueued and run a second time."
    )


def _add_move_verbs(verbs: Any) -> None:
    parser = verbs.add_parser("move", help="move a tenant to another shard, while its jobs keep running")
    tables = parser.add_mutually_exclusive_group()
    tables.add_argument(
        "--with-table",
        action="append",
        metavar="SCHEMA.TABLE:COLUMN",
        help="also move the rows of your table in which this column is the tenant's id; once for each table",
    )
    tables.add_argument("--without-tables", action="store_true", help="move no rows of your own tables")
    parser.add_argument(
        "--patience",
        type=duration_in("seconds", example=60),
        default=PATIENCE_SECONDS,
        metavar="SECONDS",
        help=f"how long to wait for running jobs and for open transactions (default: {PATIENCE_SECONDS})",
    )
    recover = verbs.add_parser(
        "recover",
        help="recover a tenant that no shard holds after a restore",
        description="Use this if no backup from after the tenant's move is left. Its work is then in doubt: it is looked"
        " up at its target, or waits for an operator. The shard must be in the resend period of `fencewatch restored`.",
    )
    for subparser in (parser, recover):
        subparser.add_argument("tenant_id", metavar="TENANT", help=TENANT_HELP)
        subparser.add_argument("--to", required=True, metavar="DATABASE", help="the destination shard")
        subparser.add_argument("--reason", required=True, help="why, for the audit log")
    recover.add_argument("--empty", action="store_true", help="start without items, if that shard has none of them")
