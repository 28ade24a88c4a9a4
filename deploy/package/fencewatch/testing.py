"""Test helpers for host projects: drills of their jobs, and contract tests for producers. See docs/guides/drills.md."""

from fencewatch.workitems.onboarding.project.drill_tests import drill_in_tests
from fencewatch.workitems.onboarding.project.producer_tests import ProducerTests

__all__ = ["ProducerTests", "drill_in_tests"]
