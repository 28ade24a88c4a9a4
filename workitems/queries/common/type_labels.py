"""The name under which pages and notifications show a job type. URLs, the API and JSON have the stored name."""

from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.states import LEGACY

UNTYPED = "untyped jobs"


def type_label(name: str) -> str:
    """Return a job type's name for display. The rows of a mirrored table that have none are current work."""
    return UNTYPED if name == LEGACY and is_mirror() else name
