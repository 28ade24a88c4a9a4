"""Django system checks for a project that has `fencewatch` in INSTALLED_APPS."""

from collections.abc import Mapping, Sequence
from difflib import get_close_matches
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from django.conf import settings
from django.core import checks
from django.core.checks import CheckMessage, Error, Tags, register
from django.core.exceptions import ImproperlyConfigured
from django.db import connections
from django.utils.module_loading import import_string

from fencewatch.workitems.conf import environment, options
from fencewatch.workitems.db import stand_in
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.errors import BadJobType, LivesElsewhere, NotSetUp, TenantNeeded, UnknownTenant
from fencewatch.workitems.features.project.host import SHARDS, URLS, job_modules
from fencewatch.workitems.jobs import producer
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.registration import registry
from fencewatch.workitems.jobs.registration.api_checks import gaps, unproven_look_ups
from fencewatch.workitems.jobs.registration.cron_spellings import seconds_warning
from fencewatch.workitems.jobs.registration.names import reused_names
from fencewatch.workitems.jobs.registration.orphans import orphans


def register_all() -> None:
    """Register the checks. The app does so, because test helpers also import this module in a project without it."""
    register(check_jobs)
    register(check_options)
    register(check_option_values)
    register(check_cron_seconds)
    for check in (check_database, check_names, check_look_ups, check_schedules, check_orphans):
        register(check, Tags.database)


def check_jobs(**ignored: Any) -> list[CheckMessage]:
    """Django system check: report job types that fail to import, are inconsistent, or have incomplete declarations."""
    try:
        jobs = _jobs()
    except (BadJobType, ImproperlyConfigured) as error:
        return [Error(str(error), id="fencewatch.E003")]
    return [gap for job in jobs.values() for gap in gaps(job)]


def _jobs() -> Mapping[str, JobType]:
    return registry.load(filter(_is_ours, job_modules()) if stand_in.in_tests() else job_modules())


def _is_ours(module: str) -> bool:
    """Return whether a module names Fencewatch. Tests do not import another library's `jobs.py`, which may act or fail."""
    spec = None if module in options.JOB_MODULES else find_spec(module)
    if spec is None:
        return True
    files = [file for folder in spec.submodule_search_locations or () for file in Path(folder).rglob("*.py")]
    return any(file.is_file() and b"fencewatch" in file.read_bytes() for file in files or [Path(spec.origin or "")])


def check_options(**ignored: Any) -> list[CheckMessage]:
    """Check that the FENCEWATCH setting contains only known options."""
    _ = options.PAYLOADS  # loads all options, which registers their names
    known = {name.removeprefix("FENCEWATCH_") for name in (*environment.DOCUMENTED, *URLS, SHARDS)}
    return [
        Error(
            f"FENCEWATCH in the settings has an unknown option: {name}.",
            hint=" ".join(f"Do you mean {close}?" for close in get_close_matches(name, known, n=1)),
            id="fencewatch.E005",
        )
        for name in getattr(settings, "FENCEWATCH", {})
        if name not in known
    ]


def check_option_values(**ignored: Any) -> list[CheckMessage]:
    """Django system check: warn if the options DATABASE or TENANT name nothing, which would fail only at `enqueue`."""
    faults = []
    if options.DATABASE not in settings.DATABASES:
        faults.append(f"DATABASE must be an alias in DATABASES: {', '.join(settings.DATABASES)}.")
    if options.TENANT:
        try:
            import_string(options.TENANT)
        except Exception as error:  # noqa: BLE001 - the project's module may raise anything
            faults.append(f"TENANT cannot be imported ({type(error).__name__}). Name a function or a ContextVar.")
    return [checks.Warning(f"Fencewatch's option {fault}", id="fencewatch.W012") for fault in faults]


def _is_asked(databases: Sequence[str] | None) -> bool:
    """Return whether to check the database. A test database is left alone, unless it has the real schema already."""
    if options.DATABASE not in (databases or ()):
        return False
    return not stand_in.in_test_database() or (not stand_in.is_wanted() and stand_in.has_schema())


def has_installation() -> bool:
    """Return whether the project's PostgreSQL database has Fencewatch's schema, of whichever release."""
    return bool(fetch_value("SELECT to_regnamespace('fencewatch') IS NOT NULL", using=options.DATABASE))


def check_database(*, databases: Sequence[str] | None = None, **ignored: Any) -> list[CheckMessage]:
    """Django system check: verify that the project can enqueue jobs in its database. `manage.py migrate` runs it."""
    if not _is_asked(databases):
        return []
    if connections[options.DATABASE].vendor != "postgresql":
        message = f"the database {options.DATABASE} is not PostgreSQL, so `enqueue` works only in tests."
        return [checks.Warning(message, id="fencewatch.W010")]
    try:
        producer.ask("SELECT fencewatch.tenant_of(%b::text)", ["any"], using=options.DATABASE)
    except TenantNeeded, UnknownTenant:  # the function is callable, which is all that matters here
        return []
    except NotSetUp:
        name = connections[options.DATABASE].settings_dict["NAME"]
        if not has_installation():  # no error, since set-up may need the tables that `migrate` is about to create
            message = f"the database {name} has no Fencewatch yet, so `enqueue` works only in tests."
            return [checks.Warning(message, hint="Run `fencewatch setup` in this folder.", id="fencewatch.W011")]
        return [
            Error(
                f"the database {name} is not ready for Fencewatch, or its role may not enqueue.",
                hint="Run `fencewatch setup` in this folder. It can be repeated.",
                id="fencewatch.E004",
            )
        ]
    return []


def check_names(*, databases: Sequence[str] | None = None, **ignored: Any) -> list[CheckMessage]:
    """Django system check: report a job that has taken a name which a renamed job had."""
    if not _is_asked(databases):
        return []
    try:
        jobs = list(_jobs().values())
        faults = list(reused_names(jobs, partial(producer.ask, using=options.DATABASE)))
    except BadJobType, ImproperlyConfigured, NotSetUp:  # the checks above report these
        return []
    return [Error(fault, id="fencewatch.E010") for fault in faults]


def check_look_ups(*, databases: Sequence[str] | None = None, **ignored: Any) -> list[CheckMessage]:
    """Django system check: warn of job types whose lookup is not yet known to find real effects. Calls no provider."""
    if not _is_asked(databases):
        return []
    try:
        return [*unproven_look_ups(_jobs().values(), using=options.DATABASE)]
    except BadJobType, ImproperlyConfigured, NotSetUp:  # the checks above report these
        return []


def check_cron_seconds(**ignored: Any) -> list[CheckMessage]:
    """Django system check: show how cron expressions of six fields are read.

    They are valid, so the level is Info: `check --fail-level WARNING` passes.
    """
    try:
        jobs = [job for job in _jobs().values() if not job.is_former_name]
    except BadJobType, ImproperlyConfigured:  # `check_jobs` reports these
        return []
    return [
        checks.Info(warning, obj=job.name, id="fencewatch.I001")
        for job in jobs
        if job.schedule and (warning := seconds_warning(job.schedule))
    ]


def check_schedules(*, databases: Sequence[str] | None = None, **ignored: Any) -> list[CheckMessage]:
    """Django system check: warn of periodic jobs that name no tenants, unless there is exactly one tenant."""
    if not _is_asked(databases):
        return []
    try:
        jobs = [job for job in _jobs().values() if job.schedule and not job.schedule.tenants and not job.is_former_name]
        if jobs:
            producer.ask("SELECT fencewatch.tenant_of(NULL)", [], using=options.DATABASE)
    except TenantNeeded:
        message = "This periodic job is not enqueued, because it names no tenants and there is not exactly one."
        hint = 'Add cron_tenants="all", or a list such as cron_tenants=["acme"].'
        return [checks.Warning(message, hint=hint, obj=job.name, id="fencewatch.W021") for job in jobs]
    except BadJobType, ImproperlyConfigured, NotSetUp, LivesElsewhere:  # reported above, or there is one tenant
        pass
    return []


def check_orphans(*, databases: Sequence[str] | None = None, **ignored: Any) -> list[CheckMessage]:
    """Django system check: warn of job types that have items or remembered keys, but no code."""
    if not _is_asked(databases):
        return []
    if connections[options.DATABASE].vendor != "postgresql":
        return []
    try:
        return [orphan.warning for orphan in orphans(_jobs(), using=options.DATABASE)]
    except BadJobType, ImproperlyConfigured, NotSetUp:  # the checks above report these
        return []
