"""The runs of the model: the full design in its configurations, and a variant for each rule that is left out."""

from dataclasses import dataclass
from pathlib import Path

MODEL = Path(__file__).with_name("protocol.pml")


@dataclass(frozen=True, kw_only=True, slots=True)
class Variant:
    """The design without one rule: the settings that show the fault, and the fault itself."""

    rule: str
    finds: str
    where: dict[str, object]


def _variant(rule: str, finds: str, **where: object) -> Variant:
    return Variant(rule=rule, finds=finds, where=where)


API: dict[str, object] = {"TARGET": "C", "API": 1}
NOTHING_KNOWN = {**API, "UNDECLARED": 1, "NO_LOOK_UP": 1}

# SPARE limits how often something may happen that costs no attempt. With 0 the model has a tenth of the states.
DESIGN: dict[str, dict[str, object]] = {
    "A, with a foreign worker and a failover": {"TARGET": "A", "OLD_WORKER": 1, "FAILOVER": 1},
    "B": {"TARGET": "B"},
    "B, with a failover": {"TARGET": "B", "FAILOVER": 1, "SPARE": 0},
    "C, with a foreign worker": {"TARGET": "C", "OLD_WORKER": 1},
    "C, with a failover": {"TARGET": "C", "FAILOVER": 1, "SPARE": 0},
    "C, with a foreign worker and a failover": {"TARGET": "C", "OLD_WORKER": 1, "FAILOVER": 1, "SPARE": 0},
    "C, an API": {**API, "SPARE": 0},
    "C, an API without a lookup, with webhooks": {**API, "NO_LOOK_UP": 1, "WEBHOOKS": 1},
    "C, an API without deduplication, with webhooks": {**API, "UNDECLARED": 1, "WEBHOOKS": 1, "SPARE": 0},
    "C, an API without lookup or deduplication, with webhooks and a failover": {
        **NOTHING_KNOWN,
        "WEBHOOKS": 1,
        "FAILOVER": 1,
        "SPARE": 0,
    },
    "C, moves to another C": {"TARGET": "C", "MOVES_TO": "C", "SPARE": 0},
    "C, moves to A": {"TARGET": "C", "MOVES_TO": "A", "SPARE": 0},
    "C, moves to D": {"TARGET": "C", "MOVES_TO": "D", "SPARE": 0},
    "C, moves to D and back": {"TARGET": "C", "MOVES_TO": "D", "MOVES_BACK": 1, "SPARE": 0},
    "A, moves to C and back, with a failover": {
        "TARGET": "A",
        "MOVES_TO": "C",
        "MOVES_BACK": 1,
        "FAILOVER": 1,
        "SPARE": 0,
    },
    "D, with a failover": {"TARGET": "D", "FIRST_RUN": 1, "FAILOVER": 1, "SPARE": 0},
    "D": {"TARGET": "D", "FIRST_RUN": 1},
    "A, with a restore": {"TARGET": "A", "RESTORE": 1, "SPARE": 0},
    "D, with a restore": {"TARGET": "D", "RESTORE": 1, "SPARE": 0},
    "C, with a frozen worker": {"TARGET": "C", "FROZEN": 1, "SPARE": 0},
    "D, with a frozen worker": {"TARGET": "D", "FROZEN": 1},
}

VARIANTS = (
    _variant("FENCE_IN_WRITES", "SECOND_EFFECT", TARGET="D"),
    _variant("ASK_FIRST", "SECOND_EFFECT", TARGET="B", SPARE=0),
    _variant("CLOSE_THE_DOOR", "SECOND_EFFECT", TARGET="B", SPARE=0),
    _variant("FENCE_AT_TARGET", "SECOND_EFFECT", TARGET="B", SPARE=0),
    _variant("RUN_RAISES_FENCE", "SECOND_EFFECT", TARGET="B", SPARE=0),
    _variant("TIMELINE_IN_FENCE", "FENCE_GIVEN_TWICE", TARGET="D", FAILOVER=1, SPARE=0),
    _variant("ASK_AFTER_FAILOVER", "SECOND_EFFECT", TARGET="D", FAILOVER=1, SPARE=0),
    _variant("BEGIN_NAMES_STATE", "FAILED_BUT_ACTED", TARGET="C", SPARE=0),
    _variant("CLEARANCE_ENDS_AT_CLAIM", "SECOND_EFFECT", TARGET="D", FAILOVER=1, SPARE=0),
    _variant("CLEARANCE_ENDS_AT_REVOKE", "SECOND_EFFECT", TARGET="D", FAILOVER=1),
    _variant("CLEARANCE_ENDS_NOTHING", "FAILED_BUT_ACTED", TARGET="C", SPARE=0),
    _variant("DOUBT_OTHER_KEYS", "SECOND_EFFECT", TARGET="C", OLD_WORKER=1, SPARE=0),
    _variant("DOUBT_OTHER_SYSTEMS", "SECOND_EFFECT", TARGET="C", MOVES_TO="C", SPARE=0),
    _variant("START_OF_D_COUNTS", "SECOND_EFFECT", TARGET="D"),
    _variant("ANSWER_OF_THIS_TIMELINE", "SECOND_EFFECT", TARGET="B", FAILOVER=1, SPARE=0),
    _variant("NOBODY_TAKES_OVER_D", "SECOND_EFFECT", TARGET="C", MOVES_TO="D", CEILING=1),
    _variant("BEGIN_ENDS_CLEARANCE", "SECOND_EFFECT", TARGET="C", MOVES_TO="A"),
    _variant("DENIAL_STANDS", "DENIAL_OVERTURNED", TARGET="C"),
    _variant("DOUBT_WHAT_WAITS", "FAILED_BUT_ACTED", TARGET="C"),
    _variant("ANSWER_OF_THIS_SYSTEM", "SECOND_EFFECT", TARGET="C", MOVES_TO="C", SPARE=0),
    _variant("DOUBT_CLEARED_AT_B", "FAILED_BUT_ACTED", TARGET="B", FAILOVER=1, SPARE=0),
    _variant("FAIL_OF_THIS_TIMELINE", "FAILED_BUT_ACTED", TARGET="B", FAILOVER=1, SPARE=0),
    _variant("DOUBT_LOST_KEYS", "SECOND_EFFECT", TARGET="C", OLD_WORKER=1, FAILOVER=1, SPARE=0),
    _variant("OLD_WORKERS_STAY_OUT", "SECOND_EFFECT", TARGET="C", OLD_WORKER=1, FAILOVER=1, SPARE=0),
    _variant("START_OF_D_NAMES_SYSTEM", "SECOND_EFFECT", TARGET="C", MOVES_TO="D", MOVES_BACK=1, SPARE=0),
    _variant("DOUBT_QUARANTINED", "FAILED_BUT_ACTED", TARGET="D", FAILOVER=1),
    _variant("TWO_REPLACE", "SECOND_EFFECT", TARGET="D", FAILOVER=1),
    _variant("DOUBT_LOST_MOVES", "SECOND_EFFECT", TARGET="A", MOVES_TO="C", MOVES_BACK=1, FAILOVER=1, SPARE=0),
    _variant("CLEARANCE_IS_USED", "SECOND_EFFECT", TARGET="B"),
    _variant("D_RUNS_ALONE", "SECOND_EFFECT", TARGET="D"),
    _variant("TAKEOVER_RUNS_ALONE", "ITEM_RUNS_ON", TARGET="B"),
    _variant("LAST_ATTEMPT_TAKEN_OVER", "ITEM_STUCK", TARGET="B"),
    _variant("START_OF_THIS_TIMELINE", "SECOND_EFFECT", TARGET="B", FAILOVER=1, SPARE=0),
    _variant("PENDING_IS_NO_SUCCESS", "SUCCESS_WITHOUT_EFFECT", **API, SPARE=0),
    _variant("PENDING_ENDS_CLEARANCE", "SECOND_EFFECT", **NOTHING_KNOWN, SPARE=0),
    _variant("PENDING_KEEPS_WINDOW", "SECOND_EFFECT", **API, NO_LOOK_UP=1, SPARE=0),
    _variant("LIMIT_CLEARS_NO_DOUBT", "FAILED_BUT_ACTED", **API, NO_LOOK_UP=1),
    _variant("REPEATS_ARE_DECLARED", "SECOND_EFFECT", **API, UNDECLARED=1, SPARE=0),
    _variant("DENIAL_NEEDS_DECLARATION", "SECOND_EFFECT", **API, UNDECLARED=1, SPARE=0),
    _variant("WEBHOOK_ONLY_ENDS", "SECOND_EFFECT", **NOTHING_KNOWN, WEBHOOKS=1, SPARE=0),
    _variant("REFUSAL_OF_ONLY_CALL", "FAILED_BUT_ACTED", **NOTHING_KNOWN, WEBHOOKS=1, SPARE=0),
    _variant("MARK_SUSPENDS", "SECOND_EFFECT", TARGET="D", RESTORE=1, SPARE=0),
    _variant("SUSPENSION_ENDS_CLAIMS", "SECOND_EFFECT", TARGET="D", RESTORE=1),
    _variant("EPOCH_RAISES_TIMELINE", "FENCE_GIVEN_TWICE", TARGET="D", RESTORE=1, SPARE=0),
    _variant("DOUBT_RESENT", "SECOND_EFFECT", TARGET="D", RESTORE=1, SPARE=0),
    _variant("REPORT_VOIDS_VERDICT", "REPORT_IGNORED", TARGET="D", FROZEN=1, SPARE=0),
    _variant("REPORT_VOIDS_RERUN", "REPORT_IGNORED", TARGET="D", FROZEN=1, SPARE=0),
    _variant("CANCEL_NEVER_BEGUN", "FAILED_BUT_ACTED", TARGET="C", SPARE=0),
    _variant("DOUBT_CANCELLED", "FAILED_BUT_ACTED", TARGET="D", FAILOVER=1, SPARE=0),
)
