"""The payloads of the load's programs, and their answers: one line of JSON each.

Importing this module sends all other output of the process to its errors.
"""

import json
import os
import secrets
import sys
import time
from collections.abc import Mapping
from typing import Any

DATABASE = os.environ["BENCH_DATABASE_URL"]
PAYLOAD_BYTES = 300

_answers = os.fdopen(os.dup(1), "w")
os.dup2(2, 1)
_waits: list[float] = []  # one for each job; append is safe in threads


def payload() -> dict[str, Any]:
    """Return 300 bytes of JSON. `at` is on a clock that all processes of this machine share."""
    fields = {"version": 1, "at": time.monotonic(), "text": ""}
    return fields | {"text": secrets.token_hex(PAYLOAD_BYTES)[: PAYLOAD_BYTES - len(json.dumps(fields))]}


def count(fields: Mapping[str, Any]) -> None:
    """Record the start of the job with this payload."""
    _waits.append(time.monotonic() - fields["at"])


def report() -> None:
    """Answer with the number of jobs that have run, at once and to each line of the input. Exit at the input's end.

    The answer to the line `waits` also has the seconds that each job waited for its start.
    """
    line = "\n"
    while line:
        answer(ran=len(_waits), **({"waits": _waits} if line.strip() else {}))
        line = sys.stdin.readline()
    os._exit(0)


def answer(**values: Any) -> None:
    print(json.dumps(values), file=_answers, flush=True)
