-- What happened to items, and what is left of them: history, errors, removed items, former digests, failovers.

-- One row for each change of an item's state, fence or effect stamp. A trigger writes it, pages read it. It is
-- partitioned by time (retention/history_parts.sql).
CREATE TABLE work_event (
    event_id      bigint      GENERATED ALWAYS AS IDENTITY,
    item_id       bigint      NOT NULL,
    tenant_digest bytea       NOT NULL,
    at            timestamptz NOT NULL DEFAULT clock_timestamp(),
    verb          text        NOT NULL,
    state_before  text,
    state_after   text        NOT NULL,
    fence         bigint      NOT NULL,
    attempts      int         NOT NULL,
    worker        text,                    -- the lease owner that acted or lost the item
    outcome_code  text,
    detail        jsonb,                   -- a reconcile's verdict and evidence; never an identifier or a payload
    db_role       text        NOT NULL DEFAULT session_user,
    -- for the counters (metrics/counting.sql)
    job_type      text,
    seconds       real,                    -- a claim: since the item was due; the end of a claim: since the claim
    xid           bigint      NOT NULL DEFAULT txid_current(),
    part          smallint    NOT NULL DEFAULT 0   -- writers name fencewatch.open_part(); part 0 is never emptied
) PARTITION BY LIST (part);
DO $parts$
BEGIN
    FOR part IN 0..12 LOOP
        -- The primary key is the only index that finds events, since each index costs every write.
        EXECUTE format('CREATE TABLE work_event_%1$s PARTITION OF work_event (PRIMARY KEY (item_id, event_id))'
                       ' FOR VALUES IN (%1$s) WITH (autovacuum_vacuum_insert_scale_factor = 0.05)', part);
    END LOOP;
END
$parts$;
-- For rates over the last hour, and for what was committed since the last count. Rows arrive in the order of time, so
-- that this index costs an insert next to nothing.
CREATE INDEX work_event_recent ON work_event USING brin (at, xid) WITH (pages_per_range = 32, autosummarize = on);

-- Which time each part of the history covers. Every write of a worker reads this table, so it changes rarely.
CREATE TABLE history_part (
    part      smallint PRIMARY KEY CHECK (part BETWEEN 1 AND 12),
    opened_at timestamptz,   -- null: it is free
    closed_at timestamptz,
    due_at    timestamptz,   -- when it will be emptied; null: not soon
    CONSTRAINT closed_before_due CHECK (due_at IS NULL OR closed_at IS NOT NULL)
);
INSERT INTO history_part (part, opened_at)
SELECT n, CASE n WHEN 1 THEN clock_timestamp() END FROM generate_series(1, 12) n;

-- How far the keeper is with emptying a part.
CREATE TABLE history_round (
    only_row  boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    part      smallint,   -- null: none is due
    next_item bigint,     -- null: all that must stay has been moved
    waits_for xid8        -- it goes on when everybody sees this transaction
);
INSERT INTO history_round DEFAULT VALUES;

-- Who held a snapshot when the keeper last looked, and when it first saw that (retention/snapshots.sql).
CREATE TABLE held_snapshot (
    holder  text        NOT NULL,
    horizon text        NOT NULL,   -- the number of a transaction
    since   timestamptz NOT NULL,
    PRIMARY KEY (holder, horizon)
);

-- What a handler or a reconciler raised under one fence of an item. The text may quote identifiers and payload values,
-- so no page reads it; only a reveal shows it. It goes with its item.
CREATE TABLE handler_error (
    error_id bigint      GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    item_id  bigint      NOT NULL,
    fence    bigint      NOT NULL,
    at       timestamptz NOT NULL DEFAULT clock_timestamp(),
    kind     text        NOT NULL,
    text     text        NOT NULL CHECK (char_length(text) <= 10000)
);
CREATE INDEX handler_error_of_item ON handler_error (item_id, error_id);

-- What the provider calls the effect of an item, such as `re_3PqX`: people and reconcilers find it there by this text.
-- Pages show its digest, and only a reveal shows the text. It goes with its item.
CREATE TABLE provider_reference (
    item_id   bigint      NOT NULL,
    reference text        NOT NULL,
    fence     bigint      NOT NULL,                   -- of the claim or the run that noted it first
    at        timestamptz NOT NULL DEFAULT clock_timestamp(),
    PRIMARY KEY (item_id, reference),
    CONSTRAINT reference_printable CHECK (reference !~ '[[:cntrl:]]' AND char_length(reference) BETWEEN 1 AND 200)
);

-- The primary key of each item, also in the archive, by its digest. Only an enqueue, a rotation of keys and retention
-- write it.
CREATE TABLE item_key (
    op_digest     bytea NOT NULL PRIMARY KEY,
    tenant_digest bytea NOT NULL,
    tenant_id     text  NOT NULL,
    operation_id  text  NOT NULL
);

-- One row for each item that was archived or removed: a late enqueue of it is still a replay or a conflict. The key is
-- a digest, so that it names nobody once the tenant's key is destroyed. It is written at least an hour before the item
-- leaves the work table (protocol/tombstones.sql).
CREATE TABLE tombstone (
    op_digest          bytea       NOT NULL PRIMARY KEY,
    tenant_digest      bytea       NOT NULL,
    digest_key_version int         NOT NULL,
    item_id            bigint      NOT NULL,
    job_type           text        NOT NULL,
    payload_hash       bytea       NOT NULL,
    state              text        NOT NULL,
    outcome_code       text,
    fence              bigint      NOT NULL,
    ended_at           timestamptz NOT NULL,
    written_at         timestamptz NOT NULL DEFAULT clock_timestamp(),
    xid                xid8        NOT NULL DEFAULT pg_current_xact_id(),
    has_history        boolean     NOT NULL DEFAULT true,  -- false: its events are gone, or go with their part
    item_stays         boolean     NOT NULL DEFAULT false, -- the item only moves to the archive
    CONSTRAINT tombstone_ended CHECK (state IN ('succeeded', 'failed_terminal'))
);
CREATE INDEX tombstone_of_tenant ON tombstone (tenant_digest, digest_key_version);
CREATE INDEX tombstone_with_history ON tombstone (job_type, state, ended_at) WHERE has_history AND NOT item_stays;
CREATE INDEX tombstone_without_history ON tombstone (item_id) WHERE NOT has_history;

-- The digest that an item had under an earlier key of its tenant. Old links lead to the item by it until it expires.
CREATE TABLE former_digest (
    former         bytea       NOT NULL PRIMARY KEY,
    tenant_digest  bytea       NOT NULL,
    item_id        bigint      NOT NULL,
    op_digest      bytea       NOT NULL,  -- the item's digest now
    resolves_until timestamptz NOT NULL
);
CREATE INDEX former_digest_of_item ON former_digest (op_digest);

-- Failovers that lost nothing. One person proposes it with evidence, another confirms it (operations/failovers.sql).
CREATE TABLE lossless_failover (
    failover_id   bigint      GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    from_timeline bigint      NOT NULL CHECK (from_timeline > 0),
    to_timeline   bigint      NOT NULL,
    proposed_at   timestamptz NOT NULL DEFAULT clock_timestamp(),
    proposed_by   bigint      NOT NULL,
    expires_at    timestamptz NOT NULL,         -- until when the proposal can be confirmed
    confirmed_at  timestamptz,
    confirmed_by  bigint,
    withdrawn_at  timestamptz,
    withdrawn_by  bigint,
    CONSTRAINT failover_goes_forward CHECK (to_timeline > from_timeline),
    CONSTRAINT confirmed_whole CHECK ((confirmed_at IS NULL) = (confirmed_by IS NULL)),
    CONSTRAINT withdrawn_whole CHECK ((withdrawn_at IS NULL) = (withdrawn_by IS NULL)),
    CONSTRAINT two_persons CHECK (confirmed_by <> proposed_by)
);
