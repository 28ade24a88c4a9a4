"""The actions, permissions and audit entries that pages and commands leave out, because the table lacks them."""

from fencewatch.workitems.conf.abilities import Sort, abilities
from fencewatch.workitems.verbs import NOT_ON_MIRROR


def not_offered(*sorts: Sort) -> set[str]:
    """Return the actions that this installation's table refuses, with its lacking names of these sorts."""
    can = abilities()
    return {*(() if can.own_rows else NOT_ON_MIRROR), *can.lacking(*sorts)}
