"""For the tests of a project: drills of its jobs, and contract tests for the code that enqueues. See docs/guides/drills.md."""

from fencewatch.workitems.onboarding.project.drill_tests import drill_in_tests
from fencewatch.workitems.onboarding.project.producer_tests import ProducerTests

__all__ = ["ProducerTests", "drill_in_tests"]
