"""Drill: tries faults against a job type's own handler and its own target, in staging, and counts the effects there."""

from fencewatch.workitems.readiness.drill.samples import Operation, drill

__all__ = ["Operation", "drill"]
