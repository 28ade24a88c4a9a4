"""Parses the TOML file that declares the job types of foreign workers, and stores them in the table job_type."""

import hashlib
import json
import re
import unicodedata
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import combinations
from pathlib import Path
from typing import Any

from fencewatch.workitems.conf import options
from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.features.foreign import lookup_file
from fencewatch.workitems.features.foreign.attached_rows import AttachedRows
from fencewatch.workitems.features.foreign.guesses import warnings_on
from fencewatch.workitems.features.foreign.lookup import LookUp
from fencewatch.workitems.features.foreign.notes import notes_on
from fencewatch.workitems.features.foreign.payloads import Payloads
from fencewatch.workitems.features.foreign.rows import AdoptedRows, Rows, Selection
from fencewatch.workitems.features.foreign.toml_file import Table
from fencewatch.workitems.jobs.registration.definition_checks import is_address
from fencewatch.workitems.mirror.profiles.profile_file import TOP_KEYS
from fencewatch.workitems.mirror.table.profile import Description, Profile, from_stored
from fencewatch.workitems.states import LEGACY, NAMELESS, SideEffect, Target
from fencewatch.workitems.text.spelling import nearest
from fencewatch.workitems.verbs import TAKES_TWO

MAX_JOB_TYPES = 100
# Part of the fingerprint of a job type with a lookup. Raise it when a verdict needs more proof: stored answers then no
# longer count, and keepers of earlier releases stop asking.
_LOOKUP_RULES = 2
TARGETS = {
    "unprotected": Target.D,
    "drops repeats": Target.C,
    "checks the fence": Target.B,
    "same transaction": Target.A,
    "safe to repeat": Target.E,
}
_NAME = re.compile(r"[a-z][a-z0-9_.-]{0,99}")
_PREFIXES = ("operation_prefix", "payload_ref_prefix")
_ALL_OTHER_ROWS = (
    "would call all other rows safe to repeat, because no column names their job type. Give it a prefix, or write"
    ' operation_prefix = "" if you mean them all.'
)
_OWNERS = ("owner", "producer_team", "system_owner")
_DURATIONS = {"lease": "lease_seconds", "progress": "progress_seconds", "answer_valid": "answer_valid_seconds"}
_KEYS = (
    *(*_PREFIXES, *_OWNERS, "runbook", "target", "remembers_keys", "side_effect", "attempts_ceiling"),
    *("settle_time", *_DURATIONS, "second_person", "recent_sign_in", "reconcile", "payloads"),
)


@dataclass(frozen=True, kw_only=True)
class Declared:
    """A job type that foreign workers run, as declared in a TOML file.

    `row` holds its values for the database table job_type, without URLs or secrets.
    """

    name: str
    row: Mapping[str, Any]
    look_up: LookUp | None
    payloads: Payloads | None
    table: Table = field(repr=False, compare=False)

    @property
    def sets_rule(self) -> bool:
        """True if the file says how many people decide, so that no approval rule applies."""
        return "target" in self.table or "second_person" in self.table

    @property
    def summary(self) -> str:
        """A one-line description of this job type, printed when the TOML file that declares it is validated."""
        starts = [f"{key.removesuffix('_prefix')} {self.row[key]}…" for key in _PREFIXES if self.row[key]]
        target = next(words for words, letter in TARGETS.items() if letter == self.row["target"])
        parts = [" and ".join(starts) or "all other rows", f"target: {target}"]
        if self.look_up is None:
            parts.append("no lookup")
        else:
            parts.append(
                f'"not found" means: {"did not happen" if self.look_up.reader.trusts_absence else "cannot tell"}'
            )
        if self.columns:
            parts.append(f"needs the columns {', '.join(self.columns)}")
        if self.payloads is None:
            parts.append("payloads are not read")
        else:
            parts.append(f"payloads: {self.payloads.algorithm}{' and schema' if self.payloads.schema else ''}")
        return f"{self.name}: {'; '.join(parts)}"

    @property
    def notes(self) -> list[str]:
        """Warnings about this job type's lookup, and the answers that it leaves open, with the lines that settle them."""
        if self.look_up is None:
            return []
        section = self.table.values["reconcile"]
        warnings = warnings_on(self.name, self.look_up, section.get("url") or section["query"])
        return [f"The lookup of {self.name}: {note}" for note in (*warnings, *notes_on(self.look_up))]

    def rows(self, job_types: Iterable[Declared]) -> Rows:
        """Return this job type's rows, as its lookup reads them. `job_types` are all of its file."""
        own, *others = [(job.row["operation_prefix"], job.row["payload_ref_prefix"]) for job in (self, *job_types)]
        narrower = [one for one in others if one != own and one[0].startswith(own[0]) and one[1].startswith(own[1])]
        names = sorted({"tenant_id", "operation_id", *(self.look_up.placeholders if self.look_up else ())})
        return (AttachedRows if options.ATTACHED_URL else AdoptedRows)(Selection(self.name, own, narrower, names))

    @property
    def columns(self) -> list[str]:
        """The columns that the lookup names, beside the two ids that every table has."""
        names = {name.partition(".")[0] for name in self.look_up.placeholders} if self.look_up else set()
        return sorted(names - {"tenant_id", "operation_id"})

    def require_columns(self, columns: Sequence[str]) -> None:
        """Raise BadFile if the lookup names a column that is not among the work table's `columns`."""
        for name in (name for name in self.columns if name not in columns):
            self.table.refuse("reconcile", f"names {name}, which is no column. The table has: {', '.join(columns)}.")


def read(path: Path, *, by_name: bool | None = False) -> list[Declared]:
    """Parse a TOML file of job types, resolving environment variables but opening no connection. Raises BadFile.

    With `by_name`, a column of an attached table names each row's job type, and no prefix does. None allows either.
    """
    top = Table.read(path)
    known = TOP_KEYS if is_profile(top) else ["job_types"]
    top.only(known, hints=dict.fromkeys(_KEYS, "It belongs under a line such as [job_types.refund]."))
    if "job_types" not in top:
        if is_profile(top):  # its last job type was removed
            return []
        top.refuse("", "declares nothing. Begin with a line such as [job_types.refund].")
    if not isinstance(top.values["job_types"], dict):
        top.refuse("job_types", "must have a table for each job type, such as [job_types.refund].")
    tables = top.table("job_types")
    if len(tables.values) > MAX_JOB_TYPES:
        tables.refuse("", f"has more than {MAX_JOB_TYPES} job types.")
    job_types = [_job_type(tables, name, is_any_name=by_name is not False) for name in tables.values]
    prefixed = [(job, key) for job in job_types for key in _PREFIXES if job.row[key]]
    if by_name and prefixed:
        prefixed[0][0].table.refuse(prefixed[0][1], "has no effect, because a column of the table names the job type.")
    for job in job_types:
        if by_name is False and job.row["target"] == Target.E and not any(key in job.table for key in _PREFIXES):
            job.table.refuse("target", _ALL_OTHER_ROWS)
    if by_name is False or prefixed:
        for earlier, later in combinations(job_types, 2):
            _refuse_overlap(earlier, later)
    return job_types


def is_profile(top: Table) -> bool:
    """Return whether a file is an attached table's profile, which may declare job types too."""
    return "extends" in top or "read" in top


def read_payloads(path: Path, name: str, *, fingerprint: str) -> Payloads | None:
    """Parse one job type's `payloads`, without its lookup's variables. None if it is not as stored. Raises BadFile."""
    tables = Table.read(path).table("job_types")
    job = _job_type(tables, name, is_any_name=True, with_lookup=False) if name in tables else None
    return job.payloads if job and job.row["fingerprint"] == fingerprint else None


def require_fit(job_types: Sequence[Declared], described: Description | None) -> None:
    """Raise BadFile for a job type that relies on something which the attached table's profile lacks."""
    if not isinstance(described, Profile):
        return
    for job in job_types:
        if job.row["target"] == Target.A and described.late_writes != "rejected":
            job.table.refuse(
                "target", 'needs late_writes = "rejected" in the profile, or an old worker can still commit.'
            )
        if job.row["target"] == Target.B and "fence" not in described.read:
            job.table.refuse("target", "needs read.fence in the profile.")
        if job.look_up and "tenant_id" in job.look_up.placeholders and "tenant_id" not in described.read:
            job.table.refuse(
                "reconcile", "sends tenant_id, but the profile has none. Write unique_across_tenants = true instead."
            )


def declare(job_types: Sequence[Declared], *, using: str = "owner") -> list[str]:
    """Store `job_types` in place of all job types that came from a TOML file, and return the names that changed.

    Each change is audited. Raises BadFile, before any change, if a job type in Python code has the same name.
    """
    with audit_context(reason="a keeper read the file of job types", using=using):
        if stored := fetch_value("SELECT fencewatch.mirror_names()::text", using=using):
            require_fit(job_types, from_stored(json.loads(stored)))
        of_code = fetch_all("SELECT name FROM fencewatch.job_type WHERE declared_at IS NULL", using=using)
        for job in job_types:
            if (job.name,) in of_code:
                job.table.refuse("", "has the name of a job type in Python code. Choose another name.")
        rows = [
            {"recent_sign_in_seconds": None, "file_sets_rule": job.sets_rule or None, **job.row} for job in job_types
        ]
        return list(fetch_value("SELECT fencewatch.declare_job_types(%s::jsonb)", [json.dumps(rows)], using=using))


def has_stored_rules(job_types: Sequence[Declared], *, using: str = "reconciler") -> bool:
    """Return whether the database knows for which job types the file overrides the approval rule."""
    query = "SELECT t.name FROM fencewatch.job_type t WHERE t.operation_prefix IS NOT NULL AND t.file_sets_rule"
    return {name for (name,) in fetch_all(query, using=using)} == {job.name for job in job_types if job.sets_rule}


def fingerprints(*, using: str = "reconciler") -> dict[str, str]:
    """Return the stored hash of each job type declaration that came from a TOML file, keyed by job type name."""
    query = "SELECT name, fingerprint FROM fencewatch.job_type WHERE operation_prefix IS NOT NULL"
    return dict(fetch_all(query, using=using))


def _job_type(tables: Table, name: str, *, is_any_name: bool, with_lookup: bool = True) -> Declared:
    if not isinstance(tables.values[name], dict):
        tables.refuse(name, "must be inside the table of a job type, such as [job_types.refund].")
    if not (_NAME.fullmatch(name) or (is_any_name and 0 < len(name) <= 100 and name.isprintable())):
        tables.refuse(name, "is not a valid name. Use lower-case letters, digits, _ and -, and begin with a letter.")
    if name in (LEGACY, NAMELESS):
        tables.refuse(name, "is reserved. Choose another name: without a prefix, a job type takes all other rows.")
    table = tables.table(name)
    nested = [key for key, value in table.values.items() if isinstance(value, dict) and not nearest(key, _KEYS)]
    table.only(_KEYS, hints=dict.fromkeys(nested, 'A name with dots needs quotes, as in [job_types."shop.send"].'))
    if len(name) == 100 and table.values.get("target") == "safe to repeat":
        table.refuse("target", "would also cover longer names, because a row's job type is cut at 100 characters.")
    row = {"name": name, **_columns(table), "reconciles": "reconcile" in table, "reads_payloads": "payloads" in table}
    look_up = lookup_file.read(table.table("reconcile")) if with_lookup and "reconcile" in table else None
    payloads = Payloads.read(table.table("payloads")) if "payloads" in table else None
    # Variables are hashed by name, not value, so a new password keeps the fingerprint and its hash is never stored.
    whole = [row, table.values.get("reconcile"), table.values.get("payloads"), payloads and payloads.schema]
    whole += [_LOOKUP_RULES] if "reconcile" in table else []
    row["fingerprint"] = hashlib.sha256(json.dumps(whole, sort_keys=True, default=str).encode()).hexdigest()
    return Declared(name=name, row=row, look_up=look_up, payloads=payloads, table=table)


def _columns(table: Table) -> dict[str, Any]:
    """Return the job_type column values that one job type's TOML section sets. The database supplies the defaults."""
    target = TARGETS[table.choice("target", TARGETS)]
    row: dict[str, Any] = {key: _prefix(table, key) for key in _PREFIXES}
    row |= {key: unicodedata.normalize("NFC", table.text(key)) for key in (*_OWNERS, "runbook") if key in table}
    row |= {column: table.seconds(key, maximum="1d") for key, column in _DURATIONS.items() if key in table}
    row |= {"target": str(target), "second_person": sorted(set(table.texts("second_person")))}
    if "runbook" in row and not is_address(row["runbook"]):
        table.refuse("runbook", "must be a URL that begins with https:// or http://.")
    if not set(row["second_person"]) <= set(TAKES_TWO):
        table.refuse("second_person", f"may name only these actions: {', '.join(TAKES_TWO)}.")
    if "side_effect" in table:
        row["side_effect"] = table.choice("side_effect", [str(kind) for kind in SideEffect])
    if target == Target.E and row.setdefault("side_effect", str(SideEffect.IDEMPOTENT)) == SideEffect.IRREVERSIBLE:
        table.refuse("side_effect", 'contradicts target = "safe to repeat". Remove one of the two.')
    if target == Target.E and "reconcile" in table:
        table.refuse("reconcile", 'would not be asked before a redrive with target = "safe to repeat". Remove one.')
    if "attempts_ceiling" in table:
        row["attempts_ceiling"] = table.number("attempts_ceiling", 1, maximum=1_000_000)
    if "recent_sign_in" in table:
        row["recent_sign_in_seconds"] = table.seconds("recent_sign_in", minimum="1m", maximum="8h")
    if "settle_time" in table:
        row["settle_seconds"] = table.seconds("settle_time", maximum="30d")
    if target == Target.C and "remembers_keys" not in table:
        table.refuse("target", 'needs the time for which it drops a repeat, such as remembers_keys = "24h".')
    if "remembers_keys" in table:
        if target != Target.C:
            table.refuse("remembers_keys", 'has no effect without target = "drops repeats".')
        row["key_window_seconds"] = table.seconds("remembers_keys", maximum="36500d")
    return row


def _prefix(table: Table, key: str) -> str:
    prefix = table.get(key, str, "") and table.text(key)
    if prefix.endswith(("*", "%")):
        table.refuse(key, f"is plain text and no pattern. Leave out the {prefix[-1]}.")
    return prefix


def _refuse_overlap(earlier: Declared, later: Declared) -> None:
    """Raise BadFile if two job types match the same work items by their prefixes, and neither is more specific."""
    pairs = [(earlier.row[key], later.row[key]) for key in _PREFIXES]
    if not all(one.startswith(other) or other.startswith(one) for one, other in pairs):
        return
    if all(one.startswith(other) for one, other in pairs) == all(other.startswith(one) for one, other in pairs):
        key = next((key for key in _PREFIXES if later.row[key]), "")
        later.table.refuse(
            key,
            f"takes rows that {earlier.name} in line {earlier.table.line()} takes too. Give them prefixes that differ,"
            " of the same kind.",
        )
