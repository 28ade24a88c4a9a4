from typing import ClassVar

from django.db import migrations

from fencewatch.workitems.migrating import AddColumn, AddIndex


class Migration(migrations.Migration):
    """Give personal tokens a scope, and find and end a user's sessions."""

    atomic = False
    dependencies: ClassVar = [("workitems", "0019_webhook_tokens")]
    operations: ClassVar = [
        AddColumn("personal_token", "scope", "text NOT NULL DEFAULT 'act' CHECK (scope IN ('read', 'act'))"),
        AddColumn("personal_token", "tenant_digests", "bytea[]"),  # null: all of the user's tenants
        AddColumn("personal_token", "form_id", "uuid"),  # so that a form that is sent twice creates one token
        # The last use. Under this name each shard, of any release, keeps its own value and does not sync it.
        AddColumn("personal_token", "last_login", "timestamptz"),
        AddColumn("auth_user", "sessions_ended_at", "timestamptz"),
        AddColumn("django_session", "user_id", "bigint"),  # null until this release has saved the session
        AddIndex("django_session_of_user", "django_session (user_id, expire_date)"),
    ]
