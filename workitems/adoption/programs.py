"""The ways in which an adopted table answers its old programs differently. The dry run prints them."""

REFUSED = (
    "UPDATE of the state of a row that is not claimed, except by a claim: requeueing an unknown, quarantined or failed"
    " row, or cancelling a queued one. People redrive, approve and close such rows on the pages.",
    "A claim that does not raise fence and attempts by exactly 1, has no attempt left, takes over a lease that still"
    " runs, or sets no lease or one of more than 24 hours.",
    "Any other change of fence or attempts, also by a release or a sweep.",
    "A change of lease_owner or outcome_code that changes neither state nor fence, and a lease on a row that is not"
    " claimed.",
    "A change of tenant_id, operation_id, payload_hash or payload_ref, also by ON CONFLICT DO UPDATE.",
    "max_attempts that leaves a queued row no attempt.",
    "INSERT of a row that has attempts, or is neither queued nor quarantined; or with an empty value or more than 100"
    " characters in tenant_id, 1,000 in operation_id, 2,000 in payload_ref or 64 bytes in payload_hash.",
    "INSERT in a REPEATABLE READ or SERIALIZABLE transaction that is older than 50 minutes, or that began before another"
    " one added the same new tenant. It gets a serialization failure (40001), and a retry succeeds.",
    "DELETE of a row that has not finished, and TRUNCATE.",
    "ON CONFLICT ON CONSTRAINT, because work_item becomes a view. Write ON CONFLICT (tenant_id, operation_id) first.",
    "System columns such as ctid and xmax, TABLESAMPLE, and on PostgreSQL 16 MERGE, for the same reason.",
    "COPY work_item FROM and COPY work_item TO. INSERT and COPY (SELECT ...) TO work.",
    "ALTER TABLE, CREATE INDEX, CREATE TRIGGER, GRANT, new foreign keys and other DDL on work_item in your migrations."
    " An administrator runs them on fencewatch.work_item. VACUUM and ANALYZE skip the view.",
    "pg_dump by your roles, unless it gets --exclude-schema='fencewatch*', which leaves out the work table. A complete"
    " dump takes a superuser, or a role with BYPASSRLS and pg_read_all_data.",
)
ALTERED = (
    "The next claim of each row raises its fence above 2^32 (4,294,967,296), so that a failover gives out no fence"
    " twice. Read the fence from RETURNING, and keep it in 64 bits. Some drivers deliver it as a string.",
    "A release to queued with no attempt left makes the row unknown.",
    "The end of a claim clears lease_owner and lease_expires_at, and a claim clears outcome_code.",
    "A new row gets fence 0 and no lease. It keeps its outcome_code only if it is quarantined.",
    "updated_at becomes the server's clock. A new queued row keeps your value, and a queued row a later one.",
    "lease_owner is cut to 200 characters, and outcome_code to 100. An empty outcome_code becomes NULL.",
    "After the DELETE of a finished row, an INSERT of the same operation adds no row, so that it cannot run again.",
    "The first row of a new tenant adds the tenant. Other first rows of that tenant wait for its transaction.",
    "While people hold a job type on the pages, UPDATE and SELECT FOR UPDATE pass over its queued rows.",
)
