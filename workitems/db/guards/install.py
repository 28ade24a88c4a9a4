"""Installs Fencewatch's SQL functions, triggers, policies and privileges, replacing them all in one transaction."""

import hashlib
import re
from typing import Any

from django.db import connections, transaction
from django.db.migrations.executor import MigrationExecutor
from psycopg import ProgrammingError

from fencewatch.workitems.db.begun import begun_function
from fencewatch.workitems.db.guards import PACKAGE, backup, drift, execute_script, locks, rights, sql, versions
from fencewatch.workitems.db.guards.dashboard_grants import dashboard_grants
from fencewatch.workitems.db.statements import execute
from fencewatch.workitems.verbs.rules import not_on_mirror_function, verb_functions_rights, verbs_function

_CLEAR = "db/guards/clear.sql"
# The files run in this order, and replace whatever an earlier version installed. Tables come from the migrations.
FILES = (
    _CLEAR,
    "db/guards/identity.sql",
    "db/guards/archive.sql",
    "db/guards/deletable.sql",
    "features/accounts/tokens.sql",
    "db/guards/rights.sql",
    "db/guards/worker_scope.sql",
    "db/guards/tenant_home.sql",
    "db/guards/existing_table.sql",
    "jobs/registration/names.sql",
    "db/guards/foreign.sql",
    "db/guards/guard.sql",
    "db/guards/tenant_holds.sql",
    "protocol/history.sql",
    "db/guards/earlier_claims.sql",
    "db/restore/epochs.sql",
    "db/restore/marks.sql",
    "db/restore/foreign_rows.sql",
    "mirror/writing/guard.sql",
    "mirror/store/sync.sql",
    "mirror/store/decisions.sql",
    "mirror/store/labels.sql",
    "mirror/writing/access_check.sql",
    "mirror/store/tombstones.sql",
    "mirror/store/listing.sql",
    "mirror/store/unreadable.sql",
    "mirror/store/restores.sql",
    "mirror/writing/intents.sql",
    "mirror/store/identities.sql",
    "mirror/store/flow.sql",
    "mirror/store/hits.sql",
    "db/guards/visible_names.sql",
    "mirror/store/names_in_use.sql",
    "protocol/keys.sql",
    "protocol/payloads.sql",
    "protocol/notes.sql",
    "protocol/retrying.sql",
    "protocol/project_lock.sql",
    "protocol/late_outcomes.sql",
    "protocol/lookup_runs.sql",
    "protocol/providers.sql",
    "protocol/tombstones.sql",
    "features/retention/archive.sql",
    "protocol/sweep.sql",
    "features/duplicates/duplicates.sql",
    "protocol/enqueue.sql",
    "protocol/wake_ups.sql",
    "protocol/limit_cursor.sql",
    "protocol/limits.sql",
    "protocol/limit_keys.sql",
    "protocol/admission.sql",
    "maintenance/leader_election.sql",
    "maintenance/task_runs.sql",
    "maintenance/idle_tasks.sql",
    "jobs/registration/job_types.sql",
    "features/cluster/sharding/lookup.sql",
    "audit/free_text.sql",
    "audit/entries.sql",
    "features/audit/publication.sql",
    "features/audit/restores.sql",
    "features/audit/exports.sql",
    "features/audit/reviews.sql",
    "queries/common/retrying.sql",
    "features/alerting/notifications/notifier.sql",
    "features/alerting/notifications/channel_tenants.sql",
    "queries/common/page_functions.sql",
    "queries/common/limit_waits.sql",
    "features/alerting/notifications/health.sql",
    "operations/administration.sql",
    "features/accounts/administrators.sql",
    "operations/same_person.sql",
    "features/audit/rights_history.sql",
    "features/accounts/own_account.sql",
    "features/accounts/second_factor.sql",
    "features/accounts/people.sql",
    "features/accounts/teams.sql",
    "operations/periods.sql",
    "features/retention/legal_holds.sql",
    "features/retention/rounds.sql",
    "features/retention/rules.sql",
    "operations/failovers.sql",
    "operations/rotation.sql",
    "operations/search.sql",
    "operations/act.sql",
    "operations/stale_pages.sql",
    "features/cluster/replicas/replica.sql",
    "operations/failures.sql",
    "operations/approval_rules.sql",
    "operations/standing.sql",
    "operations/actions.sql",
    "operations/reconcile.sql",
    "operations/last_lookup.sql",
    "operations/recounts.sql",
    "operations/run_now.sql",
    "operations/run_elsewhere.sql",
    "operations/worker_exits.sql",
    "operations/reveal.sql",
    "features/audit/id_export.sql",
    "operations/recent_sign_in.sql",
    "operations/holds.sql",
    "features/cutover/cut_over.sql",
    "operations/causes.sql",
    "features/alerting/notifications/hand_overs.sql",
    "operations/checks.sql",
    "operations/last_check.sql",
    "operations/approvals.sql",
    "operations/quarantine_verdicts.sql",
    "operations/revoked_tokens.sql",
    "operations/second_person.sql",
    "operations/batches.sql",
    "operations/follow_ups.sql",
    "operations/batch_items.sql",
    "operations/batch_runner.sql",
    "operations/batch_turns.sql",
    "operations/interrupted.sql",
    "queries/batches/batch_status.sql",
    "queries/common/denials.sql",
    "queries/common/cautions.sql",
    "operations/open_requests.sql",
    "operations/request_endings.sql",
    "features/accounts/rule_changes.sql",
    "features/accounts/team_shortfalls.sql",
    "operations/refusals.sql",
    "operations/double_effects.sql",
    "operations/alarms.sql",
    "operations/old_rows.sql",
    "operations/table_search.sql",
    "features/foreign/rows.sql",
    "features/reports/reports.sql",
    "protocol/refusals.sql",
    "features/messages/intake.sql",
    "jobs/submit.sql",
    "jobs/cancellation.sql",
    "protocol/webhooks.sql",
    "jobs/http/webhook_tokens.sql",
    "features/task_backend/records.sql",
    "features/messages/outbox.sql",
    "features/messages/http/producers.sql",
    "features/retention/forgetting.sql",
    "features/retention/deletes.sql",
    "features/retention/snapshots.sql",
    "features/retention/history_parts.sql",
    "features/retention/erasures.sql",
    "features/retention/erasing.sql",
    "features/readiness/readiness.sql",
    "features/readiness/attestations.sql",
    "features/readiness/drill/drills.sql",
    "features/cluster/sharding/decided.sql",
    "features/accounts/links.sql",
    "features/accounts/confirmations.sql",
    "features/accounts/oidc.sql",
    "features/cluster/sharding/permission_expiry.sql",
    "features/accounts/void_requests.sql",
    "features/cluster/sharding/set_back.sql",
    "features/cluster/sharding/metadata_sync.sql",
    "operations/next_steps.sql",
    "features/shadow/shadow.sql",
    "features/alerting/metrics/counting.sql",
    "features/alerting/metrics/waiting.sql",
    "features/alerting/metrics/gauges.sql",
    "features/alerting/metrics/markers.sql",
    "features/alerting/metrics/rollups.sql",
    "jobs/registration/deploys.sql",
    "worker/presence.sql",
    "worker/rescuers.sql",
    "features/periodic/periodic_jobs.sql",
    "features/cluster/moving/move.sql",
    "features/cluster/moving/unfinished.sql",
    "protocol/triggers.sql",
    "db/guards/policies.sql",
    "features/adoption/adopted.sql",
)


def make_schema(*, using: str) -> None:
    """Create the schema that holds all Fencewatch and Django tables. It is the only schema in the owner's search_path."""
    execute("CREATE SCHEMA IF NOT EXISTS fencewatch", using=using)


def fingerprint() -> str:
    """Return a hash of this release's SQL files, expected schema and migration names, to spot an outdated database."""
    # The manifest stands for the dashboard's privileges, which derive from models that workers in a host project do not
    # load.
    manifest = drift.MANIFEST.read_text(encoding="utf-8")
    # Each migration is followed by an install, which also removes what a backfill has set up.
    migrations = sorted(path.name for path in (PACKAGE / "migrations").glob("0*.py"))
    generated = [verbs_function(), not_on_mirror_function(), begun_function(), verb_functions_rights()]
    texts = [*generated, *(sql(name) for name in FILES), manifest, *migrations]
    return hashlib.sha256("\0".join(texts).encode()).hexdigest()


def is_current(*, using: str = "owner") -> bool:
    """Return whether the database has exactly this release's SQL functions and triggers. False if never migrated."""
    with connections[using].cursor() as cursor:
        return _is_migrated(cursor) and _installed_version(cursor) == fingerprint()


def _is_migrated(cursor: Any) -> bool:
    cursor.execute(
        "SELECT EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace"
        " WHERE n.nspname = 'fencewatch' AND c.relname = 'installed')"
    )
    return bool(cursor.fetchone()[0])


def _installed_version(cursor: Any) -> str | None:
    cursor.execute("SELECT fingerprint FROM fencewatch.installed")
    found = cursor.fetchone()
    return found and str(found[0])


def install(*, using: str = "owner", again: bool = False) -> bool:
    """Install Fencewatch's SQL functions, triggers, policies and privileges, and return whether that was necessary.

    A database that has a newer version is left alone, and so is one with this version unless `again` is set. Installing
    locks the tables briefly, and retries for a minute while other transactions hold them. Raises: CommandError, with
    nothing changed, if the locks cannot be acquired.
    """

    def attempt(*, keeps_functions: bool) -> bool:
        with transaction.atomic(using=using), connections[using].cursor() as cursor:
            # Serialise with other versions that install concurrently. This lock does not block readers.
            execute_script(cursor, "SET LOCAL lock_timeout = '3s'; LOCK TABLE fencewatch.installed IN EXCLUSIVE MODE")
            if versions.is_newer(using=using):
                return False
            if not again and _installed_version(cursor) == fingerprint():
                versions.write(cursor)
                return False
            (install_files if again else reinstall)(cursor, keeps_functions=keeps_functions)
        return True

    try:
        return locks.retrying(lambda: attempt(keeps_functions=True), using=using)
    except ProgrammingError:  # a function cannot be replaced, for example because somebody gave an argument a default
        return locks.retrying(lambda: attempt(keeps_functions=False), using=using)


def reinstall(cursor: Any, *, keeps_functions: bool = False) -> None:
    """Run `install_files`, and keep the offset of fences that a DBA may have set."""
    raised = _raised_fence_base(cursor)
    install_files(cursor, keeps_functions=keeps_functions)
    execute_script(cursor, raised)


def _raised_fence_base(cursor: Any) -> str:
    """Return the definition of the SQL function fence_base() if a DBA has made it nonzero. Otherwise return "".

    The function offsets new fences. Installing Fencewatch's SQL resets it to 0, so the caller restores this definition.
    """
    cursor.execute("SELECT pg_get_functiondef(to_regprocedure('fencewatch.fence_base()'))")
    (definition,) = cursor.fetchone()
    if definition is None:
        return ""
    cursor.execute("SELECT fencewatch.fence_base()")
    return str(definition) if cursor.fetchone()[0] else ""


# Statements that take an exclusive lock on the work table, or on a table that is read during a worker's write. They run
# last and lock the work table first. Any other order could deadlock with a worker that has locked the work table.
_ON_ITEMS = re.compile(
    r"^(?:CREATE POLICY \w+ ON|CREATE TRIGGER \w+ [^;]*? ON|ALTER TABLE)"
    r" (?:work_item|item_key|tenant|tenant_key)\b[^;]*;",
    re.MULTILINE,
)


# Drops obsolete functions. clear.sql marks every function, and a function loses the mark when a file replaces it.
_DROP_FORMER = """
DO $former$
BEGIN
    EXECUTE (SELECT coalesce('DROP FUNCTION ' || string_agg(p.oid::regprocedure::text, ', ') || ' CASCADE', 'SELECT')
               FROM pg_proc p
              WHERE p.pronamespace = 'fencewatch'::regnamespace AND 'application_name=former' = ANY (p.proconfig));
END
$former$
"""


# Builds the DROP for functions that cannot be replaced, because this version has none with the same arguments and
# result.
_DROP_CHANGED = """
SELECT 'DROP FUNCTION ' || string_agg(p.oid::regprocedure::text, ', ') || ' CASCADE'
  FROM pg_proc p
 WHERE p.pronamespace = 'fencewatch'::regnamespace
   AND replace(format('%%s(%%s) %%s', p.proname, pg_get_function_identity_arguments(p.oid),
                      pg_get_function_result(p.oid)), 'fencewatch.', '') <> ALL (%s)
"""
_SIGNATURE = re.compile(r"^function (.*) :: .*?, returns (.*), body ", re.MULTILINE)


def install_files(cursor: Any, *, keeps_functions: bool) -> None:
    """Install all of Fencewatch's SQL functions, triggers, policies and privileges, in the caller's transaction.

    `cursor` must belong to the owner role. With `keeps_functions`, a function whose signature is unchanged is replaced
    instead of dropped, so that sessions that are calling it do not fail.
    """
    known = rights.known_verbs(cursor)
    cursor.execute("SELECT set_config('fencewatch.keeps_functions', %s, true)", ["on" if keeps_functions else ""])
    execute_script(cursor, sql(_CLEAR))
    signatures = _SIGNATURE.findall(drift.MANIFEST.read_text(encoding="utf-8"))
    cursor.execute(_DROP_CHANGED, [[" ".join(signature) for signature in signatures]])
    execute_script(cursor, cursor.fetchone()[0] or "")
    install_while_written(cursor)
    install_on_work_table(cursor)
    execute_script(cursor, _DROP_FORMER)
    rights.give_new(cursor, known=known)


def install_while_written(cursor: Any) -> None:
    """Install the functions, triggers and privileges that need no exclusive lock on the tables that workers use."""
    cursor.execute("SET LOCAL lock_timeout = '3s'")
    cursor.execute("SET LOCAL check_function_bodies = off")  # functions of one file call those of another
    if _installed_version(cursor) is None:
        rights.give_first(cursor)
    execute_script(cursor, verbs_function())
    execute_script(cursor, not_on_mirror_function())
    execute_script(cursor, begun_function())
    for name in FILES[1:]:
        execute_script(cursor, _ON_ITEMS.sub("", sql(name)))
    execute_script(cursor, verb_functions_rights())
    execute_script(cursor, dashboard_grants())


def install_on_work_table(cursor: Any) -> None:
    """Install the triggers and policies that lock the tables workers use. Call this after `install_while_written`."""
    execute_script(cursor, "\n".join(found[0] for name in FILES[1:] for found in _ON_ITEMS.finditer(sql(name))))
    cursor.execute("SELECT fencewatch.guard_mirror()")
    execute_script(cursor, ";\n".join(backup.missing_grants(cursor)))
    cursor.execute(
        "INSERT INTO fencewatch.installed (fingerprint) VALUES (%s)"
        " ON CONFLICT (only_row) DO UPDATE SET fingerprint = excluded.fingerprint, at = clock_timestamp()",
        [fingerprint()],
    )
    versions.write(cursor)


# A session setting that `adopt` turns on for the migrations that it runs.
ADOPTING = "fencewatch.adopting"
UNADOPTED = (
    "This database has a work table that is not adopted yet. `fencewatch adopt` takes it over with its rows, while its"
    " workers keep running. See `fencewatch help adopt`."
)
# The column check excludes an unrelated table that is also named work_item.
_ADOPTABLE = """
SELECT EXISTS (
    SELECT FROM pg_class c
     WHERE c.oid = coalesce(to_regclass('fencewatch.work_item'), to_regclass('public.work_item'))
       AND c.relkind IN ('r', 'p')
       AND (SELECT count(*) FROM pg_attribute a
             WHERE a.attrelid = c.oid AND a.attname IN ('operation_id', 'payload_hash', 'fence', 'lease_owner')) = 4
       AND NOT EXISTS (SELECT FROM pg_attribute a
                        WHERE a.attrelid = c.oid AND a.attname = 'item_id' AND a.attidentity = 'a'))
"""


def awaits_adoption(cursor: Any) -> bool:
    """Return whether the database has a work table whose adoption has not started or not finished."""
    cursor.execute(_ADOPTABLE)
    return bool(cursor.fetchone()[0])


def pending_migrations(*, using: str = "owner") -> list[str]:
    """Return the names of the unapplied Fencewatch migrations, in order."""
    executor = MigrationExecutor(connections[using])
    plan = executor.migration_plan(executor.loader.graph.leaf_nodes("workitems"))
    return [migration.name for migration, _ in plan if migration.app_label == "workitems"]


def after_migrate(*, using: str, **ignored: Any) -> None:
    """Install Fencewatch's SQL functions and triggers once all migrations are applied. A post_migrate receiver."""
    if using.partition("@")[0] != "owner":
        return
    with connections[using].cursor() as cursor:
        if not _is_migrated(cursor) or awaits_adoption(cursor):
            return
    if not pending_migrations(using=using):  # the files name columns of the newest migration
        install(using=using)
