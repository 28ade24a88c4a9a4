"""A team's own work table, of which Fencewatch knows nothing."""

TABLE = """
CREATE TABLE work_item (
    tenant_id text NOT NULL, operation_id text NOT NULL, payload_hash bytea NOT NULL, payload_ref text NOT NULL,
    state text NOT NULL DEFAULT 'queued', fence bigint NOT NULL DEFAULT 0, lease_owner text,
    lease_expires_at timestamptz, attempts int NOT NULL DEFAULT 0, max_attempts int NOT NULL DEFAULT 5,
    outcome_code text, updated_at timestamptz NOT NULL DEFAULT now())
"""
KEY = "ALTER TABLE work_item ADD PRIMARY KEY (tenant_id, operation_id)"
INDEX = "CREATE INDEX CONCURRENTLY ON public.work_item (tenant_id, operation_id) WHERE state NOT IN ('succeeded');"
