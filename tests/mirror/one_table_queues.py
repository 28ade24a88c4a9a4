"""The tables of Laravel, Symfony Messenger and delayed_job, for tests that need none of their workers."""

ONE_TABLE_QUEUES = """
CREATE TABLE jobs (id bigserial PRIMARY KEY, queue text, payload text, attempts smallint, reserved_at int,
                   available_at int, created_at int);
CREATE TABLE failed_jobs (id bigserial PRIMARY KEY, uuid text UNIQUE, connection text, queue text, payload text,
                          exception text, failed_at timestamp);
CREATE TABLE messenger_messages (id bigserial PRIMARY KEY, body text, headers text, queue_name text,
                                 created_at timestamp DEFAULT now(), available_at timestamp, delivered_at timestamp);
CREATE TABLE delayed_jobs (id bigserial PRIMARY KEY, priority int, attempts int, handler text, last_error text,
                           run_at timestamp, locked_at timestamp, failed_at timestamp, locked_by text, queue text,
                           created_at timestamp, updated_at timestamp)
"""
