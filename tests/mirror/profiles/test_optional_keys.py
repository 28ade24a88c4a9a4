"""On a plain table, a profile may lack any optional key. Each action then works, or says which key it needs."""

import re

import pytest

from fencewatch.workitems.mirror.table.profile import READ, RUN_NOW, WRITE
from tests.mirror.libraries.bank import running_bank
from tests.mirror.libraries.lookups import declare_lookup
from tests.mirror.libraries.on_call import OnCall
from tests.mirror.team import Team

TABLE = """
CREATE TABLE jobs (
    id text PRIMARY KEY, shop text DEFAULT 'acme', kind text DEFAULT 'pay', status text, fence bigint DEFAULT 1,
    token text DEFAULT 'first', attempts int DEFAULT 1, max_attempts int DEFAULT 1, worker text, locked_until timestamptz,
    changed_at timestamptz DEFAULT now() - interval '1 hour', code text, last_error text, payload jsonb DEFAULT '{}',
    payload_hash text DEFAULT 'abcd', payload_ref text DEFAULT 'orders/1');
INSERT INTO jobs (id, status, worker, locked_until) VALUES
    ('stalled', 'running', 'a', now() - interval '1 hour'), ('healthy', 'running', 'b', now() + interval '1 hour');
INSERT INTO jobs (id, status, max_attempts) VALUES ('waiting', 'queued', 2);
INSERT INTO jobs (id, status, code, last_error)
SELECT id, 'failed', code, 'Error: ' || code
  FROM (VALUES ('paid', 'timeout'), ('unpaid', 'timeout'), ('unclear', 'timeout'), ('unwanted', 'timeout'),
               ('asked', 'timeout'), ('approved', 'invalid'), ('rejected', 'invalid')) failed (id, code)
"""
CLAIM = """
UPDATE jobs SET status = 'running', attempts = attempts + 1, fence = fence + 1, token = 'second'
 WHERE status = 'queued' AND attempts < max_attempts AND id = ANY (%s) RETURNING id
"""
REQUIRED = """
table = "jobs"
key = ["id"]
read.state = "CASE status WHEN 'running' THEN 'claimed' WHEN 'done' THEN 'succeeded' WHEN 'failed' THEN 'dead' ELSE status END"
read.claimable = "status = 'queued' AND attempts < max_attempts"
"""
OPTIONAL = {
    "late_writes": "rejected",
    **{
        f"read.{name}": name for name in ("fence", "attempts", "max_attempts", "payload", "payload_hash", "payload_ref")
    },
    **{f"read.why_not_{name}": "CASE WHEN kind = 'audit' THEN 'Audits are left alone.' END" for name in WRITE},
    "read.lease_expires_at": "locked_until",
    "read.unfinished": "status <> 'done'",
    "read.updated_at": "changed_at",
    "read.due_at": "changed_at",
    "read.failing_since": "CASE WHEN status = 'queued' AND attempts > 0 THEN changed_at END",
    "read.tenant_id": "shop",
    "read.operation_id": "id",
    "read.job_type": "kind",
    "read.claim": "token",
    "read.lease_owner": "worker",
    "read.outcome_code": "code",
    "read.error": "last_error",
    "read.may_have_lost_attempt": "attempts > 2",
    "read.rerun_command": "'bin/retry <id>'",
    "read.invalid_payload": "code = 'invalid'",
    "write.park": "status = 'failed', fence = fence + 1, worker = NULL, locked_until = NULL, changed_at = now()",
    "write.requeue": "status = 'queued', max_attempts = attempts + 1, changed_at = now()",
    "write.run_now": "changed_at = now()",
    "write.succeed": "status = 'done', changed_at = now()",
}
# Each action, the job that it is tried on, and the state of that job's item afterwards.
STEPS = [
    ("take", "stalled", "unknown"),
    ("take", "healthy", "unknown"),
    ("cancel", "waiting", "unknown"),
    ("happened", "paid", "succeeded"),
    ("cannot tell", "unclear", "unknown"),
    ("did not happen", "unpaid", "unknown"),
    ("redrive", "unpaid", "queued"),
    ("did not happen", "unwanted", "unknown"),
    ("cancel", "unwanted", "failed_terminal"),
    ("approve", "approved", "queued"),
    ("reject", "rejected", "unknown"),
    ("reconcile", "asked", "succeeded"),
]
# The only steps that need a key, by the keys that are left out.
NEEDS = {
    "write.park": {("take", "stalled"), ("take", "healthy"), ("cancel", "waiting")},
    "write.requeue": {("redrive", "unpaid"), ("approve", "approved")},
    "read.invalid_payload": {("approve", "approved"), ("reject", "rejected")},
    "read.claim read.fence": {("take", "healthy")},
}
ALL_READS = " ".join(key for key in OPTIONAL if key.startswith("read.") and key != "read.invalid_payload")


def test_the_cases_have_each_optional_key() -> None:
    keys = {"late_writes", *(f"read.{name}" for name in READ), *(f"write.{name}" for name in (*WRITE, RUN_NOW))}
    assert keys - OPTIONAL.keys() == {"read.state", "read.claimable"}


def cases():
    """In the quick cases, the keys of `read` that no step needs are left out only together.

    Batches take the same path to the table, so they are then tried only where a key is needed.
    """
    for keys in dict.fromkeys((*OPTIONAL, *NEEDS, ALL_READS)):
        name = "all of read" if keys == ALL_READS else keys
        is_covered = keys in ALL_READS.split() and keys not in NEEDS
        yield pytest.param(keys, False, id=f"{name}-one by one", marks=pytest.mark.long if is_covered else ())
        yield pytest.param(keys, True, id=f"{name}-in batches", marks=() if keys in NEEDS else pytest.mark.long)


@pytest.mark.parametrize(("left_out", "in_batches"), list(cases()))
def test_each_action_works_without_a_key_or_names_it(team: Team, attach, monkeypatch, left_out: str, in_batches: bool):
    team.run(TABLE)
    lines = [f'{key} = "{value}"' for key, value in OPTIONAL.items() if key not in left_out.split()]
    attached = attach(profile=REQUIRED + "\n".join(lines))
    attached.let_settle()
    if left_out != "read.invalid_payload":
        attached.deny("approved")
    version, runs, refused = "SELECT xmin::text FROM jobs WHERE id = %s", [], set()
    on_call = OnCall(
        attached, {}, version=lambda job: team.superuser.execute(version, [job]).fetchone(), in_batches=in_batches
    )

    def work() -> None:
        """Run the jobs that were queued again. A batch ends only after that."""
        runs.extend(job for (job,) in team.superuser.execute(CLAIM, [["unpaid", "approved"]]))
        team.run("UPDATE jobs SET status = 'done' WHERE status = 'running' AND token = 'second'")

    with running_bank() as bank:
        bank.payments += ["asked", "paid"]
        for action, job, state in STEPS:
            on_call.jobs, on_call.keeper = {job: job}, work
            if action == "reconcile":
                declare_lookup(on_call, bank, "pay", monkeypatch)
            if on_call.do(action):
                assert on_call.states() == {job: "succeeded" if state == "queued" else state}, (action, job)
                continue
            refused.add((action, job))
            said = attached.text("/inbox/") if left_out == "read.invalid_payload" else on_call.refusals[job]
            named = set(re.findall(r"\b(?:write\.\w+|read\.(?:claim|fence|invalid_payload))\b", said))
            assert named == set(left_out.split()), (action, job, said)
    assert refused == NEEDS.get(left_out, set())
    assert runs == [job for action, job, state in STEPS if state == "queued" and (action, job) not in refused]
    claimed = team.superuser.execute(CLAIM, [[job for _, job, _ in STEPS]]).fetchall()
    assert claimed == ([("waiting",)] if left_out == "write.park" else [])
    assert attached.alarms() == {}
