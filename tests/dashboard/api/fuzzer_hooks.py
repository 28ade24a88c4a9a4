"""
Hooks for schemathesis, which runs in an environment of its own. Random ids would only ever get 404.

`plan.json` has requests that succeed for each operation. The first valid case is replaced by one of them. Most later
ones keep their generated input, but get its ids and its view of the object. Each answer is noted in `answers.jsonl`.
"""

import json
from collections import Counter
from pathlib import Path
from typing import Any

import schemathesis

PLAN = json.loads(Path("plan.json").read_text())
OF_THE_OBJECT = {"state", "fence", "effects", "hash", "job_type", "held_until", "key", "tenant"}
valid_cases: Counter[str] = Counter()


def name_of(case: Any) -> str:
    return str(case.operation.definition.raw["operationId"])


@schemathesis.auth(refresh_interval=None)
class Tokens:
    def get(self, case: Any, context: Any) -> str:
        return str(PLAN[name_of(case)][0]["token"])

    def set(self, case: Any, data: str, context: Any) -> None:
        case.headers["Authorization"] = f"Bearer {data}"


@schemathesis.hook
def before_call(context: Any, case: Any, kwargs: Any) -> None:
    if not (case.meta and case.meta.generation.mode.is_positive):
        return
    name = name_of(case)
    good, number = PLAN[name][0], valid_cases[name]
    valid_cases[name] += 1
    if number % 4 == 3:
        return
    case.path_parameters = dict(good["path"])
    if number == 0:
        case.query = {}
        case.headers.pop("Idempotency-Key", None)
    if good["body"] is not None:
        seen = {member: value for member, value in good["body"].items() if member in OF_THE_OBJECT}
        case.body = case.body | seen if number else good["body"]


@schemathesis.hook
def after_call(context: Any, case: Any, response: Any) -> None:
    name, status = name_of(case), response.status_code
    if status == 200 and len(PLAN[name]) > 1:
        del PLAN[name][0]  # an action uses its object up
    code = response.json()["code"] if status >= 400 and response.content else ""
    with Path("answers.jsonl").open("a") as answers:
        print(json.dumps([name, status, code]), file=answers)
