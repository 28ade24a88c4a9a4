-- The shop's past, back-dated from now: 100,000 jobs that succeeded, and an incident.
SET LOCAL TimeZone = 'UTC';   -- as Oban's columns are

CREATE FUNCTION pg_temp.traceback(line int, code text, error text) RETURNS text
RETURN format(E'Traceback (most recent call last):\n  File "shop.py", line %s, in process\n    %s\n%s\n',
              line, code, error);

-- Each line stands for `jobs` jobs, evenly spread from `first` to `last` minutes ago.
CREATE TEMPORARY TABLE past (worker, jobs, first, last, state, attempt, max_attempts, variant, error) AS VALUES
    ('SendEmail',      33000, 1200, 70, 'completed', 1, 3, '', NULL),
    ('SendEmail',       1000,   40,  0, 'completed', 1, 3, '', NULL),
    ('ChargeCard',     33000, 1200,  0, 'completed', 1, 1, 'visa', NULL),
    ('SyncCustomer',   11000, 1200,  0, 'completed', 1, 1, 'company', NULL),
    ('DeliverWebhook', 11000, 1200,  0, 'completed', 1, 1000, 'warehouse', NULL),
    ('ResizeImage',    10999, 1200,  0, 'completed', 1, 3, '', NULL),
    ('DailyReport',        1,  600,  0, 'completed', 1, 1, '', NULL),
    -- The mail server refused connections for half an hour.
    ('SendEmail', 5000, 70, 40, 'discarded', 3, 3, '', pg_temp.traceback(
        41, '(await call("/emails", job, {"to": job.args["to"]})).raise_for_status()',
        'httpx.ConnectError: [Errno 111] Connection refused')),
    -- Some cards were declined. Then the payment provider became slow, and then its gateway failed.
    ('ChargeCard', 150, 180, 5, 'discarded', 1, 1, 'overdrawn', pg_temp.traceback(
        32, 'raise CardDeclined(response.json()["reason"])', 'shop.CardDeclined: insufficient funds')),
    ('ChargeCard', 90, 35, 25, 'discarded', 1, 1, 'visa', pg_temp.traceback(
        30, 'response = await call("/charges", job, {"card": job.args["card"], "cents": job.args["cents"]})',
        'httpx.ReadTimeout')),
    ('ChargeCard', 60, 25, 20, 'discarded', 1, 1, 'visa', pg_temp.traceback(
        33, 'response.raise_for_status()',
        'httpx.HTTPStatusError: Server error ''502 Bad Gateway'' for url ''/charges''')),
    -- These meet the bug in SyncCustomer as soon as the worker starts.
    ('SyncCustomer', 12, 0, 0, 'available', 0, 1, '', NULL),
    -- worker-2 was killed.
    ('ChargeCard',  3, 15, 15, 'executing', 1, 1, 'visa', NULL),
    ('ResizeImage', 4, 15, 15, 'executing', 1, 3, '', NULL),
    -- One customer's endpoint has been down for 35 minutes. The worker goes on trying, once a minute.
    ('DeliverWebhook', 40, 1, 0, 'retryable', 35, 1000, 'globex', pg_temp.traceback(
        58, '(await call(f"/webhooks/{job.args[''endpoint'']}", job, {})).raise_for_status()',
        'httpx.HTTPStatusError: Server error ''503 Service Unavailable'' for url ''/webhooks/globex'''));

INSERT INTO oban_jobs (worker, state, attempt, max_attempts, args, errors, attempted_by, inserted_at, scheduled_at,
                       attempted_at, completed_at, discarded_at)
SELECT 'shop.' || worker, state::oban_job_state, attempt, max_attempts,
       CASE worker
           WHEN 'SendEmail' THEN jsonb_build_object('order', n, 'to', format('customer%s@example.com', n))
           WHEN 'ChargeCard' THEN jsonb_build_object('order', n, 'card', variant, 'cents', 500 + n * 7919 % 19500)
           WHEN 'SyncCustomer' THEN jsonb_build_object('customer', jsonb_strip_nulls(jsonb_build_object(
               'email', format('customer%s@example.com', n),
               'company', CASE WHEN variant <> '' THEN 'Company ' || n % 500 END)))
           WHEN 'DeliverWebhook' THEN jsonb_build_object('order', n, 'endpoint', variant)
           WHEN 'ResizeImage' THEN jsonb_build_object('image', format('uploads/%s.jpg', n))
           ELSE '{}' END,
       CASE WHEN error IS NULL THEN '[]' ELSE (
           SELECT jsonb_agg(jsonb_build_object('attempt', a, 'at', at - (attempt - a) * backoff, 'error', error))
             FROM generate_series(1, attempt) a) END,
       CASE WHEN state = 'executing' THEN '{worker-2}' WHEN attempt > 0 THEN '{worker-1}' ELSE '{}' END::text[],
       at - greatest(attempt - 1, 0) * backoff,
       CASE state WHEN 'retryable' THEN at + backoff ELSE at END,
       CASE WHEN attempt > 0 THEN at END,
       CASE state WHEN 'completed' THEN at END,
       CASE state WHEN 'discarded' THEN at END
  FROM (SELECT *, row_number() OVER (ORDER BY at) AS n,
               CASE worker WHEN 'DeliverWebhook' THEN interval '1 minute' ELSE interval '15 seconds' END AS backoff
          FROM (SELECT past.*, now() - (first - (first - last) * i::float8 / jobs) * interval '1 minute' AS at
                  FROM past, generate_series(0, jobs - 1) i) spread) numbered
 ORDER BY n;
ANALYZE oban_jobs;

-- What the provider has recorded. It carried out a third of the charges that timed out, and one of the killed worker's.
CREATE SCHEMA provider;
CREATE TABLE provider.calls (
    id bigint GENERATED ALWAYS AS IDENTITY, service text, reference text, status text, at timestamptz DEFAULT now());
INSERT INTO provider.calls (service, reference, status, at)
SELECT 'charges', id, CASE args ->> 'card' WHEN 'overdrawn' THEN 'declined' ELSE 'succeeded' END, attempted_at
  FROM (SELECT *, row_number() OVER (PARTITION BY state, errors -> 0 ->> 'error' ORDER BY id) AS place
          FROM oban_jobs WHERE worker = 'shop.ChargeCard') charges
 WHERE state = 'completed' OR args ->> 'card' = 'overdrawn'
    OR (state = 'executing' OR errors -> 0 ->> 'error' LIKE '%ReadTimeout%') AND place % 3 = 0;
CREATE INDEX ON provider.calls (reference);

-- The role for Fencewatch, with the privileges that `fencewatch attach` asks for.
CREATE ROLE ops LOGIN;
GRANT SELECT, UPDATE (state, max_attempts, scheduled_at, cancelled_at, completed_at, discarded_at) ON oban_jobs TO ops;
