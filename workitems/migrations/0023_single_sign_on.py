from typing import ClassVar

from django.db import migrations

TABLES = """
SET LOCAL lock_timeout = '3s';
-- The identity by which an account signs in at the OpenID provider (accounts/oidc.sql). There is no foreign key, because
-- a shard's sync replaces a changed account by deleting and inserting it.
CREATE TABLE oidc_identity (
    user_id     bigint      NOT NULL,
    issuer      text        NOT NULL,
    subject     text        NOT NULL CHECK (char_length(subject) BETWEEN 1 AND 255),
    groups      text[]      NOT NULL,   -- the mapped groups that the latest sign-in claimed
    valid_until timestamptz NOT NULL,   -- tokens and rights from groups work until then
    linked_at   timestamptz NOT NULL DEFAULT clock_timestamp(),
    unlinked_at timestamptz,            -- the row then only shows that two accounts had one holder
    PRIMARY KEY (user_id, linked_at)
);
CREATE UNIQUE INDEX oidc_identity_of_user ON oidc_identity (user_id) WHERE unlinked_at IS NULL;
CREATE UNIQUE INDEX oidc_identity_once ON oidc_identity (issuer, subject) WHERE unlinked_at IS NULL;
CREATE INDEX oidc_identity_ever ON oidc_identity (subject);

-- One right that a group of the provider gives: a role in a tenant or in all tenants, or a place in a team.
CREATE TABLE group_mapping (
    mapping_id    bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    group_name    text NOT NULL CHECK (char_length(group_name) BETWEEN 1 AND 300),
    tenant_id     text REFERENCES tenant,
    tenant_digest bytea,
    role          text CHECK (role IN ('viewer', 'operator', 'approver', 'auditor', 'administrator')),
    team          text CHECK (char_length(team) BETWEEN 1 AND 200),
    CONSTRAINT group_mapping_role_or_team CHECK ((role IS NULL) <> (team IS NULL) AND (team IS NULL OR tenant_id IS NULL)),
    CONSTRAINT group_mapping_once UNIQUE NULLS NOT DISTINCT (group_name, tenant_id, role, team)
);
"""


class Migration(migrations.Migration):
    """Add identities for single sign-on, and the mapping of the provider's groups to rights."""

    dependencies: ClassVar = [("workitems", "0022_second_factor")]
    operations: ClassVar = [migrations.RunSQL([TABLES])]
