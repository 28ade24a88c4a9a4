from typing import ClassVar

from django.db import migrations

TABLES = """
-- Who invited or reset an account, and who confirmed that it is a person of its own (accounts/same_person.sql).
CREATE TABLE account_tie (
    tie_id  bigint      GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    user_id bigint      NOT NULL,
    by_user bigint,                 -- null: the shell
    kind    text        NOT NULL CHECK (kind IN ('invitation', 'password', 'second_factor', 'confirmed', 'separated')),
    at      timestamptz NOT NULL DEFAULT clock_timestamp(),
    CONSTRAINT account_tie_by_somebody CHECK ((by_user IS NULL) = (kind = 'separated'))
);
CREATE INDEX account_tie_of_user ON account_tie (user_id, tie_id);
CREATE INDEX auth_user_email ON auth_user (lower(btrim(email)));

-- The open invitations, password links and sign-in links (accounts/links.sql). Use or revocation deletes the row.
CREATE TABLE one_time_link (
    link_id     bigint      GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    secret_hash bytea       NOT NULL UNIQUE CHECK (octet_length(secret_hash) = 32),
    kind        text        NOT NULL CHECK (kind IN ('invitation', 'password', 'sign_in')),
    made_by     bigint,                                   -- null: the shell
    user_id     bigint,                                   -- null: an invitation
    label       text        NOT NULL DEFAULT '' CHECK (char_length(label) <= 100),   -- whom an invitation is for
    roles       text[]      NOT NULL DEFAULT '{}',
    tenants     bytea[]     NOT NULL DEFAULT '{}',        -- digests; one null: all tenants
    teams       text[]      NOT NULL DEFAULT '{}',
    ends_at     timestamptz,                              -- of the roles and teams
    reason      text        NOT NULL DEFAULT '',
    timeline    bigint      NOT NULL,                     -- a failover or restore may bring back a used link
    created_at  timestamptz NOT NULL DEFAULT clock_timestamp(),
    expires_at  timestamptz NOT NULL,
    CONSTRAINT one_time_link_for_somebody CHECK ((user_id IS NULL) = (kind = 'invitation')),
    CONSTRAINT one_time_link_by_somebody CHECK ((made_by IS NULL) = (kind = 'sign_in'))
);
"""


class Migration(migrations.Migration):
    """One-time links, and the ties between an account and the administrators who could control it."""

    dependencies: ClassVar = [("workitems", "0020_account_page")]
    operations: ClassVar = [migrations.RunSQL(TABLES)]
