"""On a randomly changed table, the item, list and cause pages show the same next step, and the database accepts it."""

import random
import re

import pytest

from tests.factories.next_steps import SEEDS, Operators
from tests.mirror.queues import MAILS

CHANGES = (
    "status = 'queued', locked_at = NULL",
    "status = 'running', attempts = attempts + 1, locked_by = 'w', locked_at = now()",
    *["status = 'running', attempts = attempts + 1, locked_by = 'w', locked_at = now() - interval '3 hours'"] * 2,
    *["status = 'failed', attempts = attempts + 1, locked_at = NULL, last_error = 'Timeout'"] * 3,
    "status = 'failed', attempts = attempts + 1, locked_at = NULL, last_error = 'Invalid address'",
    "status = 'done'",
)
TARGETS = ("checks the fence", "safe to repeat", "unprotected", None)


@pytest.mark.parametrize("seed", SEEDS)
def test_each_unresolved_item_has_one_next_step_that_works(seed, team, attach):
    chance = random.Random(seed)
    lacks = ("", "", "requeue", "park")[seed % 4]
    profile = re.sub(rf"^{lacks} = .*\n", "", MAILS.reading('fence = "attempts"'), flags=re.MULTILINE)
    rows = "TRUNCATE mails; INSERT INTO mails (id, type, status) SELECT n, 'n' || n, 'queued' FROM generate_series(1, 12) n"
    attached = MAILS.attached(team, attach, rows, profile=profile)
    targets = {f"n{number}": chance.choice(TARGETS) for number in range(1, 13)}
    attached.declare("".join(f'[job_types.{name}]\ntarget = "{to}"\n' for name, to in targets.items() if to))
    operators = Operators(attached.ada, attached.ben, attached.ours, chance)
    for turn in range(20):
        if turn >= 5 and len(operators.taken) >= 3:  # some seeds need more turns for three kinds of steps
            break
        for number in range(1, 13):
            if turn and chance.random() < 0.03:
                team.run(f"DELETE FROM mails WHERE id = {number}")
            else:
                whose = "true" if chance.random() < 0.1 else "status = 'queued'"
                team.run(f"UPDATE mails SET {chance.choice(CHANGES)} WHERE id = {number} AND {whose}")
        attached.scan()
        if chance.random() < 0.7:
            attached.let_settle()
        operators.look_and_act({f"n{number}": attached.digest(number).hex() for number in sorted(attached.items())})
    assert len(operators.taken) >= 3, operators.taken
    assert len(operators.seen) > len(operators.taken)
    assert operators.in_causes >= 10
