"""Import hook for moved modules, which resolves an old path below `fencewatch` to the module at its new path."""

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from types import ModuleType


def table(old: str, new: str, same: str = "", **renamed: str) -> dict[str, str]:
    """Map module paths in the package `old` to paths in `new`. `same` lists the modules that kept their names."""
    pairs = {name: name for name in same.split()} | renamed
    return {f"{old}.{name}": f"{new}.{now}" for name, now in pairs.items()}


def _work(old: str, new: str, same: str = "", **renamed: str) -> dict[str, str]:
    return table(f"fencewatch.workitems.{old}".rstrip("."), f"fencewatch.workitems.{new}".rstrip("."), same, **renamed)


_QUERIES = {
    "approvals": "approval_requests",
    "batches": "batch_outcomes stuck_batches",
    "common": "cause_labels cursors filter_row job_facts limit_waits outcome_labels payload_checks reading rows scope"
    " situations stored waiting",
    "inbox": "diagnosis refusals",
    "job_types": "holds job_load",
    "overview": "cause_history causes key_records late_outcomes rates",
    "status": "worker_usage workers",
    "work": "double_effects duplicates error_filter find follow_ups history item lists lost_claims past queue_place"
    " reconcile_runs",
}
_AUDIT = (
    "bundles checkpoints entries exports id_export id_files key_rotation kinds lost_seals new_epoch periods presets"
    " proofs publication restores reviews rights_history seal_status seals short_ids sign_offs signed_notes"
    " signing_keys tasks"
)
_MIRRORED_TABLE = "catalog database_name hidden_rows mapping names profile rows server sql_text"
_MIRROR_WRITES = "changes recovery session writes"
_PRESETS = (
    "adyen adyen_operations call_record operations paypal paypal_operations preset preset_lookup stripe"
    " stripe_operations"
)
_REGISTRATION = "api_checks cron_spellings definition_checks job_type_table names orphans registry schedule_options"

MOVED = {
    **_work("", "conf", "databases environment no_database options private_file wake_ups work_settings"),
    **_work("", "db", "audit_context guards restore tenancy"),
    **_work("", "features", "accounts alerting brokers cluster messages readiness retention task_backend testing"),
    **_work("", "features", "adoption foreign project shadow upgrades reports", twins="duplicates"),
    **_work("", "", watch="mirror"),
    **_work("", "features", drill="readiness.drill", onboarding="setup"),
    **_work("", "features.accounts", "passwords", host_people="host_users"),
    **_work("", "features.alerting", "metrics monitoring runbooks", notices="notifications"),
    **_work("", "features.cluster", placement="sharding", replica="replicas"),
    **_work("", "", faults="jobs.payloads.explanations", querysets="models.querysets"),
    **_work("", "telemetry", "traces", trace_export="export"),
    **_work("accounts", "operations", "same_person"),
    **_work("adoption", "features.adoption", flip="switchover"),
    **_work("audit", "features.audit", _AUDIT),
    **_work("conf", "features", "brokers"),
    **_work("db", "features.cluster", "availability shards"),
    **_work("db.restore", "features.restores", "batches epochs resuming"),
    **_work("features", "", "mirror"),
    **_work("features.mirror", "mirror.profiles", "built_in drafting mistakes privileges profile_file"),
    **_work("features.mirror", "mirror.scanning", "cadence reader scan stamps"),
    **_work("features.mirror", "mirror.store", "attachment identities", read_rows="conversion"),
    **_work("features.mirror", "mirror.table", _MIRRORED_TABLE, source="connection"),
    **_work("features.mirror", "mirror.writing", _MIRROR_WRITES, access="access_check", their_row="transaction"),
    **_work("features.mirror", "operations", "alarms", row_texts="row_reveals"),
    **_work("features.mirror", "queries.status", status="mirror"),
    **_work("restore", "features.restores", "batches epochs resuming"),
    **_work("jobs", "features.periodic", "schedule_history"),
    **_work("jobs", "jobs.functions", "dropped_calls function_handler function_job lazy_results"),
    **_work("jobs", "jobs.http", "http_connections http_request webhook_tokens webhooks"),
    **_work("jobs", "jobs.payloads", "argument_types arguments repeats schemas structure validator"),
    **_work("jobs", "jobs.providers", "api"),
    **_work("jobs", "jobs.registration", _REGISTRATION),
    **_work("jobs", "jobs.runtime", "raised watchdog"),
    **_work("jobs", "worker", "attempt engine reconciler tasks", worker="runner", checker="payload_checker"),
    **_work("jobs", "worker", lookout="claim_cursor", evidence="late_reports"),
    **_work("jobs.providers", "features.presets", _PRESETS),
    **_work("jobs.providers", "jobs.classification", "classifier outcome"),
    **_work("jobs.targets", "features.cutover", "celery_task"),
    **_work("onboarding", "features", "adoption foreign project shadow upgrades"),
    **_work("onboarding", "", watch="mirror"),
    **_work("operations", "features", "duplicates reports", cut_over="cutover.cut_over"),
    **_work("operations", "maintenance", "retirement", tasks="batch_task"),
    **_work("operations", "operations", sentences="messages"),
    **_work("protocol", "db", "statements"),
    **_work("queries", "features", periodic_jobs="periodic.schedule_facts"),
    **_work("queries", "queries.status", "mirror"),
    **{old: new for page, names in _QUERIES.items() for old, new in _work("queries", f"queries.{page}", names).items()},
    "fencewatch.workitems.queries.merging": "fencewatch.dashboard.services.merging",
    **_work("worker", "features.periodic", "periodic_jobs"),
}
"""Old module path to new path. A package's entry also covers its submodules."""


def current(name: str) -> str:
    """Return the current path of a module that may have moved."""
    parent, _, child = name.rpartition(".")
    return MOVED.get(name) or (f"{current(parent)}.{child}" if parent else name)


# `from old_package import child` looks the child up under the package's new name.
_UNDER_NEW_PARENT = {f"{current(old.rpartition('.')[0])}.{old.rpartition('.')[2]}": new for old, new in MOVED.items()}


def register(old: str, new: str) -> None:
    """Import the module `new`, and enter it and its loaded submodules into `sys.modules` under the old name."""
    sys.modules[old] = import_module(new)
    new = sys.modules[old].__name__
    # Importing a submodule again would bind it in its package, and so replace the function `protocol.enqueue`.
    for name in [name for name in tuple(sys.modules) if name.startswith(f"{new}.")]:
        sys.modules.setdefault(old + name.removeprefix(new), sys.modules[name])


class AliasLoader(Loader):
    """An import loader that makes a moved module's old path return the module at its new path."""

    def __init__(self, new: str) -> None:
        self._new = new

    def exec_module(self, module: ModuleType) -> None:
        register(module.__name__, self._new)  # an import returns what it finds in sys.modules afterwards


class _Finder(MetaPathFinder):
    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        if not name.startswith("fencewatch.workitems."):
            return None
        new = _UNDER_NEW_PARENT.get(name) or current(name)
        return ModuleSpec(name, AliasLoader(new)) if new != name and find_spec(new) else None


def install() -> None:
    """Install the import hook for moved modules ahead of Python's own finder, which would load them a second time."""
    sys.meta_path.insert(0, _Finder())
