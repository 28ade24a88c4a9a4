"""The programs that `fencewatch attach` runs, and their settings, which suit a small machine."""

from collections.abc import Mapping

from fencewatch.dashboard.embedded.installation import FENCEWATCH, PAGES
from fencewatch.workitems.features.project import environment_file
from fencewatch.workitems.features.project.pages_environment import of_pages
from fencewatch.workitems.maintenance.supervisor import Program

POSTGRES = {
    "shared_buffers": "16MB",
    "maintenance_work_mem": "16MB",
    "autovacuum_max_workers": "1",
    "default_statistics_target": "10",  # as in fencewatch.analyze_mirror. A busy mirror is analyzed each minute
    "max_connections": "60",
    "max_logical_replication_workers": "0",  # saves their launcher
    "max_wal_size": "256MB",
    "min_wal_size": "32MB",
    "jit": "off",
    "io_method": "sync",
    "log_checkpoints": "off",
}
# fencewatch.env and the environment take precedence.
DEFAULTS = {
    "FENCEWATCH_LOG_LEVEL": "WARNING",
    "FENCEWATCH_WEB_PROCESSES": "1",
    "FENCEWATCH_WEB_THREADS": "4",
    "FENCEWATCH_POOL_SIZE": "4",
    "MALLOC_ARENA_MAX": "1",  # glibc would keep freed memory for each thread
}


def programs(variables: Mapping[str, str]) -> dict[str, Program]:
    """Return the programs that `fencewatch attach` supervises, each with the `variables` that it needs."""
    variables = {**variables, "DJANGO_SETTINGS_MODULE": "fencewatch.dashboard.embedded.settings"}
    keeper = "keeper with job types" if "FENCEWATCH_JOB_TYPES" in variables else "keeper"
    return {
        "the dashboard": Program(PAGES, of_pages(variables)),
        "the keeper": Program((*FENCEWATCH, "keeper"), environment_file.needed_by(keeper, variables)),
    }
