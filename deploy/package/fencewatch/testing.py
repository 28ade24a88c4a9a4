"""Helpers for a project's tests of its jobs. See docs/guides/testing.md, and docs/guides/drills.md for drills."""

from fencewatch.workitems.features.project.drill_tests import drill_in_tests
from fencewatch.workitems.features.project.producer_tests import ProducerTests
from fencewatch.workitems.features.testing.enqueued import (
    EnqueuedJob,
    assert_enqueued,
    assert_not_enqueued,
    enqueued_jobs,
)
from fencewatch.workitems.features.testing.provider import ProviderRequest, ScriptedProvider
from fencewatch.workitems.features.testing.queue import only_tenants
from fencewatch.workitems.features.testing.running import make_work, run_jobs

__all__ = [
    "EnqueuedJob",
    "ProducerTests",
    "ProviderRequest",
    "ScriptedProvider",
    "assert_enqueued",
    "assert_not_enqueued",
    "drill_in_tests",
    "enqueued_jobs",
    "make_work",
    "only_tenants",
    "run_jobs",
]
