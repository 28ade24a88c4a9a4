"""Parses and validates a job type's TOML section `reconcile`. Each function raises BadFile."""

from collections.abc import Collection, Iterator
from datetime import UTC, date, datetime, time

from fencewatch.workitems.features.foreign import advice
from fencewatch.workitems.features.foreign.json_paths import field_of
from fencewatch.workitems.features.foreign.lookup import LookUp
from fencewatch.workitems.features.foreign.ownership import Ownership
from fencewatch.workitems.features.foreign.paging import NONE, UNTIL_EMPTY, Paging
from fencewatch.workitems.features.foreign.replies import Reader
from fencewatch.workitems.features.foreign.rows import Values
from fencewatch.workitems.features.foreign.sources import Query, Url, source_in
from fencewatch.workitems.features.foreign.statuses import Statuses
from fencewatch.workitems.features.foreign.templates import Template
from fencewatch.workitems.features.foreign.toml_file import Table

_KEYS = (
    *("url", "headers", "method", "body", "oauth", "database", "query", "timeout"),
    *(
        "unique_across_tenants",
        "strip_prefix",
        "match",
        "unique",
        "same_for_all_attempts",
        "account",
        "list_field",
        "paging",
    ),
    *("status_field", "effect_field", "happened", "did_not_happen", "pending", "without_status"),
    *("not_found", "not_found_text", "remembers_records", "known_success"),
)


def read(table: Table) -> LookUp:
    """Return the lookup that the section `table` declares."""
    table.only(_KEYS)
    source = source_in(table, ("url", "query"), None)
    assert isinstance(source, Url | Query)
    address = "url" if isinstance(source, Url) else "query"
    for key in ("not_found_text", "list_field", "paging"):
        if key in table and address != "url":
            table.refuse(key, "has no effect without url.")
    owner = _ownership(table, source, address)
    if not table.get("unique_across_tenants", bool, False) and "tenant_id" not in owner.placeholders:
        table.refuse(
            address,
            f"must have {'{tenant_id}' if address == 'url' else ':tenant_id'}, or it may find another tenant's operation."
            f" If no two tenants have the same {' and '.join(sorted(owner.identity))}, write unique_across_tenants = true.",
        )
    reader = Reader(
        source=source,
        ownership=owner,
        statuses=_statuses(table),
        paging=_paging(table),
        list_field=table.text("list_field"),
        effect_field=table.text("effect_field"),
        trusts_absence=table.choice("not_found", ("cannot tell", "did not happen")) != "cannot tell",
        not_found_text=table.text("not_found_text"),
    )
    return LookUp(
        reader=reader,
        strip_prefix=table.text("strip_prefix"),
        remembers=table.seconds("remembers_records", maximum="36500d") if "remembers_records" in table else None,
        known=list(_known_successes(table, owner.placeholders)),
    )


def _ownership(table: Table, source: Url | Query, address: str) -> Ownership:
    is_vouched = table.values.get("match") == address
    if not (is_vouched or isinstance(table.values.get("match", {}), dict)):
        table.refuse("match", f'must be "{address}", or a table such as {{ reference = "{{operation_id}}" }}.')
    match = {} if is_vouched else dict(_fields(table.table("match")))
    same, unique, account = (set(table.texts(key)) for key in ("same_for_all_attempts", "unique", "account"))
    owner = Ownership.of(source, match, same=same, unique=unique, account=account, is_vouched=is_vouched)
    if not owner.identity:
        form = ":operation_id outside quotes" if address == "query" and not match else "{operation_id}"
        table.refuse("match" if match else address, f"must have {form}, or a column that is as unique.")
    for key, columns in (("same_for_all_attempts", same), ("unique", unique), ("account", account)):
        if not columns <= owner.placeholders:
            names = ", ".join(sorted(owner.placeholders))
            table.refuse(key, f"may name only the lookup's placeholders, without braces: {names}.")
    return owner


def _fields(table: Table) -> Iterator[tuple[str, Template]]:
    """Yield each path of `match` and its template. TOML nests a key with dots that has no quotes."""
    for key, value in table.values.items():
        if isinstance(value, dict):
            yield from ((f"{key}.{path}", template) for path, template in _fields(table.table(key)))
        else:
            yield key, Template.read(table, key, None)


def _statuses(table: Table) -> Statuses:
    named: dict[str, str] = {}
    for key, kind in advice.STATUS_KEYS.items():
        given = [word.lower() for word in table.texts(key)]
        if named.keys() & given:
            table.refuse(key, "has a status that another of these lists has too.")
        if not all(len(word) <= 100 and word.isprintable() for word in given):
            table.refuse(key, "must hold statuses of one line and at most 100 characters.")
        named |= dict.fromkeys(given, kind)
    trusts_presence = table.choice("without_status", ("cannot tell", "happened")) == "happened"
    return Statuses(field=table.text("status_field"), named=named, trusts_presence=trusts_presence)


def _paging(table: Table) -> Paging:
    given = table.values.get("paging")
    if given is None:
        return Paging()
    if given in (NONE, UNTIL_EMPTY):
        return Paging(words=given)
    if not isinstance(given, dict) or list(given) not in (["size"], ["next"]):
        table.refuse("paging", f'must be {{ size = 100 }}, {{ next = "ITS PATH" }}, "{UNTIL_EMPTY}" or "{NONE}".')
    inner = table.table("paging")
    return Paging(size=inner.number("size", 1, maximum=10**6)) if "size" in given else Paging(next=inner.text("next"))


def _known_successes(table: Table, placeholders: Collection[str]) -> Iterator[tuple[Values, datetime]]:
    """Yield the values of each known success, and the time by which it had happened."""
    given = table.values.get("known_success", [])
    for one in given if isinstance(given, list) else [given]:
        values = {name: one.get(name, field_of(one, name)) for name in placeholders} if isinstance(one, dict) else {}
        if not values or not all(type(value) in (str, int) and value != "" for value in values.values()):
            table.refuse("known_success", f"needs a value for each placeholder: {advice.success_line(placeholders)}.")
        if not isinstance(moment := one.get("at"), date):
            table.refuse(
                "known_success", "needs the day or time at which it happened, without quotes: at = 2026-03-01."
            )
        if not isinstance(moment, datetime):
            moment = datetime.combine(moment, time.max)
        yield {name: str(value) for name, value in values.items()}, moment.replace(tzinfo=moment.tzinfo or UTC)
