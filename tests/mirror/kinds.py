"""Kinds of work tables that teams have. Each starts as the plain table with four rows, and is then altered."""

from dataclasses import dataclass, field
from typing import Any

ROWS = """
INSERT INTO work_item VALUES
    ('1', 'stalled', sha256('a'), 'a', 'claimed', 1, 'node-1', now() - interval '1 hour', 1, 5, NULL, now() - interval '61 min'),
    ('1', 'unknown', sha256('b'), 'b', 'unknown', 5, 'node-2', now() - interval '1 hour', 5, 5, NULL, now() - interval '61 min'),
    ('2', 'quarantined', sha256('c'), 'c', 'quarantined', 1, NULL, NULL, 1, 1, 'bad_version', now() - interval '1 day'),
    ('2', 'succeeded', sha256('d'), 'd', 'succeeded', 1, NULL, NULL, 1, 5, 'ok', now() - interval '1 day')
"""
STATES = "'queued', 'claimed', 'succeeded', 'failed_terminal', 'unknown', 'quarantined'"
ALTER = "ALTER TABLE work_item"
TOUCH = """
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.updated_at := now(); RETURN NEW; END $$;
CREATE TRIGGER touch BEFORE UPDATE ON work_item FOR EACH ROW EXECUTE FUNCTION touch()
"""


def partitioned(by: str, key: str, *bounds: str) -> str:
    parts = (f"CREATE TABLE part_{n} PARTITION OF work_item {bound};" for n, bound in enumerate(bounds))
    return (
        f"{ALTER} RENAME TO former; CREATE TABLE work_item (LIKE former, CONSTRAINT key PRIMARY KEY ({key}))"
        f" PARTITION BY {by}; {' '.join(parts)} INSERT INTO work_item SELECT * FROM former; DROP TABLE former"
    )


@dataclass(frozen=True)
class Kind:
    change: str = ""
    options: dict[str, Any] = field(default_factory=dict)


KINDS = {
    "plain": Kind(f"{ALTER} ADD CHECK (state IN ({STATES}))"),
    "enum state": Kind(
        f"CREATE TYPE phase AS ENUM ({STATES}); {ALTER} ALTER state DROP DEFAULT, ALTER state TYPE phase USING state::phase"
    ),
    "foreign keys": Kind(
        "CREATE TABLE tenant (id text PRIMARY KEY); INSERT INTO tenant VALUES ('1'), ('2');"
        f" {ALTER} ADD FOREIGN KEY (tenant_id) REFERENCES tenant DEFERRABLE INITIALLY DEFERRED;"
        " CREATE TABLE note (tenant text, operation text, FOREIGN KEY (tenant, operation) REFERENCES work_item);"
        " INSERT INTO note VALUES ('1', 'unknown')"
    ),
    "hash as text": Kind(f"{ALTER} ALTER payload_hash TYPE char(64) USING encode(payload_hash, 'hex')"),
    "job type column": Kind(f"{ALTER} ADD job_type text NOT NULL DEFAULT 'refund'"),
    "payload in the row": Kind(f"{ALTER} DROP payload_ref, ADD payload jsonb NOT NULL DEFAULT '{{}}'"),
    "other names": Kind(
        "UPDATE work_item SET state = upper(state);"
        f""" {ALTER} ALTER state DROP DEFAULT; {ALTER} RENAME state TO "Status"; {ALTER} RENAME fence TO epoch;"""
        f""" {ALTER} RENAME lease_expires_at TO "locked %until"; {ALTER} RENAME TO "Jobs" """,
        {
            "table": "Jobs",
            "columns": ["state=Status", "fence=epoch", "lease_expires_at=locked %until"],
            "states": [f"{state}={state.upper()}" for state in STATES.replace("'", "").split(", ")],
        },
    ),
    "own schema": Kind(f"CREATE SCHEMA queue; {ALTER} SET SCHEMA queue", {"table": "queue.work_item"}),
    "partitions by tenant": Kind(
        partitioned(
            "HASH (tenant_id)",
            "tenant_id, operation_id",
            *(f"FOR VALUES WITH (MODULUS 2, REMAINDER {n})" for n in (0, 1)),
        )
    ),
    "partitions by date": Kind(
        f"{ALTER} ADD created_at timestamptz NOT NULL DEFAULT clock_timestamp();"
        + partitioned("RANGE (created_at)", "tenant_id, operation_id, created_at", "DEFAULT")
    ),
    "partitions by state": Kind(
        partitioned("LIST (state)", "tenant_id, operation_id, state", "FOR VALUES IN ('queued')", "DEFAULT")
    ),
    "row security": Kind(
        f"{ALTER} ENABLE ROW LEVEL SECURITY; CREATE POLICY listed ON work_item USING (tenant_id IN ('1', '2'))"
    ),
    "surrogate id": Kind(
        f"{ALTER} DROP CONSTRAINT work_item_pkey, ADD id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,"
        " ADD UNIQUE (tenant_id, operation_id)"
    ),
    "trigger for updated_at": Kind(TOUCH),
    "uuid tenant": Kind(f"{ALTER} ALTER tenant_id TYPE uuid USING md5(tenant_id)::uuid"),
    "no nulls, short texts, no zones": Kind(
        "UPDATE work_item SET lease_owner = coalesce(lease_owner, ''), outcome_code = coalesce(left(outcome_code, 5), ''),"
        f" lease_expires_at = coalesce(lease_expires_at, 'epoch'); {ALTER} ALTER lease_owner SET NOT NULL,"
        " ALTER outcome_code SET NOT NULL, ALTER outcome_code TYPE varchar(5), ALTER lease_expires_at SET NOT NULL,"
        " ALTER updated_at TYPE timestamp USING updated_at AT TIME ZONE 'Asia/Tokyo', ALTER fence TYPE int",
        {"time_zone": "Asia/Tokyo"},
    ),
    "numbers as states": Kind(
        f"{ALTER} ALTER state DROP DEFAULT, ALTER state TYPE smallint USING array_position(ARRAY[{STATES}], state)",
        {"states": [f"{state}={n}" for n, state in enumerate(STATES.replace("'", "").split(", "), start=1)]},
    ),
}
