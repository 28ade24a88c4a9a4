"""The audit entry of each change to memberships, rights, producers and job types names the verb and the change."""

from typing import Any

from tests.factories.items import add_job_type

PRODUCER = (
    "INSERT INTO producer_token (tenant_id, job_type, token_hash, signing_key, expires_at)"
    " SELECT tenant_id, 'test.job', sha256('x'), sha256('y'), 'infinity' FROM tenant ORDER BY tenant_id LIMIT 1"
)
# a statement, the verb of its entry, and the changed columns before and after it
CHANGES: list[tuple[str, str, dict[str, Any] | None, dict[str, Any] | None]] = [
    ("INSERT INTO verb_right VALUES ('viewer', 'revoke')", "right_give", None, {"role": "viewer", "verb": "revoke"}),
    (
        "UPDATE verb_right SET verb = 'redrive' WHERE role = 'viewer' AND verb = 'revoke'",
        "right_give",  # after a `right_take`
        None,
        {"role": "viewer", "verb": "redrive"},
    ),
    (
        "DELETE FROM verb_right WHERE role = 'viewer' AND verb = 'redrive'",
        "right_take",
        {"role": "viewer", "verb": "redrive"},
        None,
    ),
    ("UPDATE producer_token SET label = 'shop'", "producer_change", {"label": ""}, {"label": "shop"}),
    (
        "UPDATE producer_token SET revoked_at = 'infinity'",
        "producer_revoke",
        {"revoked_at": None},
        {"revoked_at": "infinity"},
    ),
    (
        "UPDATE job_type SET held_until = 'infinity' WHERE name = 'test.job'",
        "hold",
        {"held_until": None},
        {"held_until": "infinity"},
    ),
    (
        "UPDATE job_type SET max_attempts = 4 WHERE name = 'test.job'",
        "job_type_put",
        {"max_attempts": 3},
        {"max_attempts": 4},
    ),
    (
        "UPDATE job_type SET held_until = NULL WHERE name = 'test.job'",
        "release_hold",
        {"held_until": "infinity"},
        {"held_until": None},
    ),
]


def latest_entry(superuser: Any) -> tuple[str, dict[str, Any], bytes | None]:
    """The verb, the subject and the tenant of the last entry."""
    query = "SELECT verb, subject, tenant_digest FROM audit_entry ORDER BY entry_id DESC LIMIT 1"
    verb, subject, tenant = superuser.execute(query).fetchone()
    return verb, subject, tenant


def test_an_entry_names_the_change_and_only_the_columns_that_changed(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    superuser.execute(PRODUCER)
    for statement, verb, was, now_is in CHANGES:
        superuser.execute(statement)
        entered, subject, _ = latest_entry(superuser)
        assert (entered, subject["was"], subject["is"]) == (verb, was, now_is), statement


def test_the_entry_of_a_new_or_removed_row_has_all_its_columns(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    superuser.execute(PRODUCER)
    verb, subject, tenant = latest_entry(superuser)
    assert (verb, subject["was"], subject["is"]["job_type"]) == ("producer_add", None, "test.job")
    assert superuser.execute("SELECT tenant_id FROM tenant WHERE tenant_digest = %s", [tenant]).fetchone()
    superuser.execute("DELETE FROM job_type WHERE name = 'test.job'")
    verb, subject, _ = latest_entry(superuser)
    assert (verb, subject["of"], subject["was"]["max_attempts"]) == ("job_type_remove", "test.job", 3)
    assert subject["is"] is None
