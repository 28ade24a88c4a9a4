"""The commits of earlier releases, and their code."""

from tests.fixtures.releases import code_of

__all__ = ["FORMATS", "HARMLESS", "LAST_FORMAT", "SCHEMAS", "code_of"]

FORMATS = {1: "1199ad57", 2: "41715c8e", 3: "efb2c616", 4: "9d72c073", 5: "035e50c7", 6: "1da28e7c"}
LAST_FORMAT = FORMATS[max(FORMATS)]
# A released commit with each number of db/guards/versions.py. Add main's commit before you raise that number.
SCHEMAS = {
    1: FORMATS[2],
    2: "b65e9f15",
    3: "bc4a034e",
    4: "f0f1ae7c",
    5: "fab2b3e8",
    6: "917e3462",
    7: "66cddd67",
    8: "a991e694",
    9: "8a148e1d",
    10: "7f772159",
    11: FORMATS[3],
    12: "96f07bc2",
    13: "bdec5c34",
    14: "d8068a29",
    15: "2915dc75",
    16: "4baeb3f3",
    17: "fc1c325d",
    18: "1f1c4ea8",
    19: FORMATS[4],
    20: "019a171c",
    21: "3fe39c37",
    22: "ff97de3a",
    23: "73b093a6",
    24: "c7429739",
    25: "e3322b48",
    26: "60b7cca9",
    27: FORMATS[5],
    28: "b2a59490",
    29: "87dac85f",
    30: "cc597714",
    31: "363fe244",
    32: "707567b2",
    33: "5e4a2859",
    34: FORMATS[6],
}
# Changes of the catalog that add nothing, each with the reason why no earlier release minds.
HARMLESS = {
    "constraint batch_item_once on batch_item": "batch_item_digest refuses the same rows, and no statement names the key",
    "index batch_item_once on batch_item": "it belongs to that constraint",
    "index batch_item_digest on batch_item": "it refuses the rows that batch_item_once did",
    "constraint plain_external_runs_once on job_type": "it allows more, and only for job types from a file",
    "constraint membership_role_known on membership": "it allows one more role, whose rows a dashboard cannot read",
    "constraint outcome_known on audit_entry": "it allows one more outcome, which only a mirror writes",
    "constraint epoch_suspended_because_check on epoch": "it allows one more reason, which only a mirror writes",
    "constraint notice_state_check on notice": "it allows one more state, which only a channel that names it gets",
    "constraint request_ended_known on second_person_request": "it allows `void`, a status that dashboards show already",
}
