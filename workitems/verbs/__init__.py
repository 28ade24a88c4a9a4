"""The registry of operator actions ("verbs"). Start with `Verb` in row.py.

URLs, forms, buttons, commands, the audit log's filter, default permissions, the manual's table and the SQL function
`fencewatch.verbs()` are all derived from it. To add an action on items, declare it in on_call.py or payloads.py and
write its SQL function in workitems/operations/.
"""

from collections.abc import Mapping

from fencewatch.workitems.verbs.batches import ON_BATCHES
from fencewatch.workitems.verbs.on_call import ON_CALL
from fencewatch.workitems.verbs.others import (
    ACKNOWLEDGE,
    CLOSE_DOUBLE,
    ON_CAUSES,
    ON_JOB_TYPES,
    ON_OLD_ROWS,
    ON_REQUESTS,
    PROVE,
    REQUEST,
    SEE_TO,
)
from fencewatch.workitems.verbs.payloads import ON_PAYLOADS
from fencewatch.workitems.verbs.row import Verb

ON_ITEMS = (*ON_CALL, *ON_PAYLOADS)

VERBS: Mapping[str, Verb] = {
    verb.code: verb
    for verb in (
        *ON_ITEMS,
        REQUEST,
        *ON_REQUESTS,
        *ON_BATCHES,
        *ON_JOB_TYPES,
        PROVE,
        SEE_TO,
        CLOSE_DOUBLE,
        ACKNOWLEDGE,
        *ON_OLD_ROWS,
        *ON_CAUSES,
    )
}
"""All operator actions, by code."""

ITEM_VERBS = tuple(verb.code for verb in ON_ITEMS)
"""The codes of the actions on a single item."""

TAKES_TWO = tuple(verb.code for verb in ON_ITEMS if verb.allows_second_approver)
"""The codes of the actions for which a job type can require two-person approval."""

FOR_MANY = tuple(verb.code for verb in ON_ITEMS if verb.allows_batch)
"""The codes of the actions that a batch can apply."""

NOT_ON_MIRROR = (
    *(verb.code for verb in ON_ITEMS if not verb.works_on_mirror),
    "hold",
    "release_hold",
    "confirm",
    "prove",
    "cut_over",
    "switch_back",
)
"""The actions that the database refuses on an attached table."""

__all__ = [
    "ACKNOWLEDGE",
    "CLOSE_DOUBLE",
    "FOR_MANY",
    "ITEM_VERBS",
    "NOT_ON_MIRROR",
    "ON_BATCHES",
    "ON_ITEMS",
    "ON_JOB_TYPES",
    "ON_OLD_ROWS",
    "ON_REQUESTS",
    "REQUEST",
    "SEE_TO",
    "TAKES_TWO",
    "VERBS",
    "Verb",
]


def documented() -> str:
    """Return a Markdown table of all operator actions, with their effects and conditions, for the documentation."""
    rows = [f"| `{verb.code}` | {verb.button} | {verb.effect} | {verb.condition} |" for verb in VERBS.values()]
    head = "| action | button | effect | condition, besides the state and fence that the user saw |"
    return "\n".join([head, "|---|---|---|---|", *rows])
