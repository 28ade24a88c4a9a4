"""Preparation of a drill: choosing its database, and finding the job type's `@drill` declaration."""

from django.core.management.base import CommandError
from django.db import connections

from fencewatch.workitems.conf import options
from fencewatch.workitems.conf.sessions import SESSION_KEY
from fencewatch.workitems.features.project.description import describe
from fencewatch.workitems.features.project.host import job_modules
from fencewatch.workitems.features.readiness.drill.samples import Sample, sample_of
from fencewatch.workitems.jobs.registration import job_type_table, registry


def use_test_database(test_database: str) -> None:
    """Point the project at its test database, and give workers the search path that `setup` would have set there."""
    project = connections.settings[options.DATABASE]
    path = f"{','.join(describe('').schemas)},fencewatch"
    connections[options.DATABASE].close()
    project["NAME"] = test_database
    connections.settings["worker"][SESSION_KEY]["search_path"] = path


def find_sample(name: str) -> Sample:
    """Return the `@drill` declaration of the job type `name`, and register the job type in the database if it is new.

    Raises CommandError if the job type is unknown or has no `@drill`, and JobTypesDiffer if the database has another
    definition of it.
    """
    job = registry.load(job_modules()).get(name)
    if job is None:
        known = ", ".join(registry.job_types()) or "none"
        raise CommandError(f"there is no job type {name}. The code has {known}.")
    sample = sample_of(job)
    if sample is None:
        raise CommandError(
            f"{name} has no drill sample. Declare next to the job which arguments it runs with, and how its effects"
            " are counted: @drill(...), see docs/guides/drills.md."
        )
    if name in job_type_table.difference({name: job}).added:
        job_type_table.sync({name: job}, reason="a drill")
    job_type_table.require(job)
    return sample
