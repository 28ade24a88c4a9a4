"""When the work list offers to upload a provider's report. It imports none of the readers of files."""

from collections.abc import Mapping

from fencewatch.workitems.queries.common.scope import Filters
from fencewatch.workitems.states import State

TARGETS = ("C", "D")  # only external providers issue reports


def file_for(filters: Filters, targets: Mapping[str, str]) -> str:
    """Return the job type for which the work list should offer to upload a provider's report, or "".

    The list must be filtered to the unknown items of a single job type, and its target type must support reports.
    `targets` has each job type's target type.
    """
    named = filters.job_types if filters.wanted == (State.UNKNOWN,) else ()
    return named[0] if len(named) == 1 and targets.get(named[0]) in TARGETS else ""
