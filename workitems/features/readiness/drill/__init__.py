"""Drills: fault-injection tests of a job type's real handler and target, run in staging (docs/guides/drills.md).

Start with `scenario`, which injects the faults and counts the effects. `verdicts` judges the outcome.
"""

from fencewatch.workitems.features.readiness.drill.samples import Operation, drill

__all__ = ["Operation", "drill"]
