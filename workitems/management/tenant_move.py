"""`fencewatch tenant move` and `fencewatch tenant recover`."""

from collections.abc import Callable
from typing import Any

from django.core.management.base import CommandError

from fencewatch.workitems.cluster.moving import recovery
from fencewatch.workitems.cluster.moving.move import PATIENCE_SECONDS, Move
from fencewatch.workitems.cluster.sharding import metadata_sync
from fencewatch.workitems.text.times import duration_in


def add_verbs(verbs: Any) -> None:
    """Add them to the verbs of `fencewatch tenant`."""
    parser = verbs.add_parser("move", help="move a tenant to another database, while its work goes on")
    parser.add_argument("tenant_id")
    parser.add_argument("--to", required=True, metavar="DATABASE", help="where it shall live")
    parser.add_argument("--reason", required=True, help="why, for the audit log")
    tables = parser.add_mutually_exclusive_group()
    tables.add_argument(
        "--with-table",
        action="append",
        metavar="SCHEMA.TABLE:COLUMN",
        help="also move the rows of your table in which this column is the tenant's id; once for each table",
    )
    tables.add_argument("--without-tables", action="store_true", help="no rows of your tables have to go along")
    parser.add_argument(
        "--patience",
        type=duration_in("seconds", example=60),
        default=PATIENCE_SECONDS,
        metavar="SECONDS",
        help=f"how long to wait for running jobs and for open transactions (default: {PATIENCE_SECONDS})",
    )
    parser = verbs.add_parser(
        "recover",
        help="let a tenant work again that lives in no database after a restore",
        description="Use this if no backup from after the tenant's move is left. Its work is then in doubt: it is looked"
        " up at its target, or waits for a person. The resend period of `fencewatch restored` must run in the database.",
    )
    parser.add_argument("tenant_id")
    parser.add_argument("--to", required=True, metavar="DATABASE", help="where it shall live")
    parser.add_argument("--reason", required=True, help="why, for the audit log")
    parser.add_argument("--empty", action="store_true", help="begin without its items, if that database has none")


def recover(options: dict[str, Any], *, reason: str) -> str:
    """Recover the tenant, and return what was done."""
    metadata_sync.sync()
    return recovery.recover(tenant_id=options["tenant_id"], to=options["to"], reason=reason, is_empty=options["empty"])


def move(options: dict[str, Any], *, reason: str, say: Callable[[str], object]) -> None:
    """Move the tenant."""
    if not 1 <= options["patience"] <= 86_400:
        raise CommandError("--patience must be from 1 to 86,400 seconds.")
    metadata_sync.sync()
    tables = [] if options["without_tables"] else options["with_table"]
    Move(
        tenant_id=options["tenant_id"],
        to=options["to"],
        reason=reason,
        tables=tables,
        patience=options["patience"],
        say=say,
    ).run()
