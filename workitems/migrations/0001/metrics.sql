-- Counters for monitoring: sums over the history of all tenants. Only fencewatch.count_events writes them, and no
-- number ever falls.

CREATE TABLE event_total (
    job_type text   NOT NULL,              -- a registered one, or `unregistered`
    verb     text   NOT NULL,
    events   bigint NOT NULL,
    PRIMARY KEY (job_type, verb)
) WITH (fillfactor = 50);                  -- leaves room for HOT updates

-- How long items waited until they were claimed, and how long claims ran.
CREATE TABLE duration_total (
    job_type text   NOT NULL,
    what     text   NOT NULL CHECK (what IN ('waited', 'ran')),
    up_to    float8 NOT NULL,              -- seconds: these items took at most so long, and longer than the next lower
    items    bigint NOT NULL,
    seconds  float8 NOT NULL,              -- their sum
    PRIMARY KEY (job_type, what, up_to)
) WITH (fillfactor = 50);

-- Which events are counted: those of all transactions before next_xid, except the ones that were open at that time.
CREATE TABLE counted (
    only_row  boolean     PRIMARY KEY DEFAULT true CHECK (only_row),
    next_xid  bigint      NOT NULL DEFAULT 0,
    open_xids bigint[]    NOT NULL DEFAULT '{}',
    up_to     timestamptz NOT NULL DEFAULT '-infinity',   -- when that was
    since     timestamptz NOT NULL DEFAULT '-infinity',   -- earlier events are counted, whatever their xid
    recounted_at timestamptz NOT NULL DEFAULT '-infinity' -- when waiting_count was last compared with the work table
);

-- What happened in each minute of the last day, for the rates on the overview. fencewatch.count_events writes it.
CREATE TABLE minute_total (
    tenant_digest bytea       NOT NULL,    -- empty: all tenants together
    minute        timestamptz NOT NULL,
    claims        int         NOT NULL,    -- with the takeovers
    takeovers     int         NOT NULL,
    results       int         NOT NULL,    -- with the quarantines
    quarantines   int         NOT NULL,
    PRIMARY KEY (tenant_digest, minute)
) WITH (fillfactor = 70);
CREATE INDEX minute_total_in_time ON minute_total (minute);

-- How many items are unknown, quarantined or failed, and not closed: the sum of `items` (metrics/waiting.sql).
CREATE TABLE waiting_count (
    tenant_digest    bytea,                -- may be null as in work_item, so that a count never stops a write
    state            text    NOT NULL,
    job_type         text    NOT NULL,
    because          text    NOT NULL,     -- the outcome code; `-` for none
    fault            text    NOT NULL,
    -- These three tell whether the items may have acted.
    is_stamped       boolean NOT NULL,     -- they have begun, or a worker that stamps nothing had them
    enqueue_timeline bigint  NOT NULL,
    fence_timeline   bigint,               -- null: their fence is 0
    items            bigint  NOT NULL      -- below 0: so many wait no longer
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000,
        vacuum_truncate = off);            -- for that, VACUUM would lock workers out
ALTER TABLE waiting_count REPLICA IDENTITY FULL;   -- without a key, a publication of all tables would forbid DELETE
CREATE INDEX waiting_count_of_tenant ON waiting_count (tenant_digest);
-- For a table that grew while no keeper ran, and whose pages are now mostly empty.
CREATE INDEX waiting_count_of_state ON waiting_count (state);
