"""
Queries on PostgreSQL's catalog: no view, partition or function in our schemas bypasses row security.

Each query runs on the present database, and once more after the mistake was made that it should find.
"""

from typing import Any

import pytest

# Tables without a tenant's data, or whose rows belong to no tenant. Only the owner and the role of users and sessions
# may read most of them; see test_writes.py and the rights below.
WITHOUT_ROW_SECURITY = {
    *("auth_group", "auth_group_permissions", "auth_permission", "auth_user", "auth_user_groups"),
    *("auth_user_user_permissions", "django_content_type", "django_migrations", "django_session"),
    *("verb_right", "adoption", "context_key", "installed", "tenant_key", "this_database"),
    *("check_round", "control_check", "drill", "probe", "replaced_task", "statement", "twin_search"),
    *("shadow_application", "shadow_finding", "shadow_period", "shadow_task"),
    "former_period",
    *("archive_round", "retention_rule", "retention_round", "history_part", "history_round", "held_snapshot"),
    *("decided", "erased_tenant", "owed_erasure", "parcel_key", "shared_hold"),
    *("deleted_key", "early_webhook", "key_namespace", "rate_limit", "epoch", "server_run"),
    *("counted", "duration_total", "event_total", "rolled_up", "job_name", "attachment", "approval_rule"),
}
OURS = "n.nspname IN ('public', 'fencewatch')"
TABLES = f"FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE {OURS}"
NAME = "CASE WHEN n.nspname = 'fencewatch' THEN '' ELSE n.nspname || '.' END || c.relname"
FUNCTIONS = f"FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace WHERE {OURS}"
QUERIES = {
    "a table that does not force row security": (
        f"SELECT {NAME} {TABLES} AND c.relkind IN ('r', 'p') AND NOT (c.relrowsecurity AND c.relforcerowsecurity)"
    ),
    "a view that reads with its owner's rights": (
        f"SELECT {NAME} {TABLES} AND c.relkind = 'v'"
        f" AND NOT coalesce(c.reloptions, '{{}}') @> '{{security_invoker=true}}'"
    ),
    "a copy of rows that no policy guards": f"SELECT {NAME} {TABLES} AND c.relkind IN ('m', 'f')",
    "a right on a partition": (
        f"SELECT {NAME} || ' for ' || a.grantee::regrole {TABLES.replace(' WHERE', ', aclexplode(c.relacl) a WHERE')}"
        "   AND c.relispartition AND a.grantee <> c.relowner"
    ),
    "a right for everybody on a table": (
        f"SELECT {NAME} || ' for PUBLIC' {TABLES.replace(' WHERE', ', aclexplode(c.relacl) a WHERE')} AND a.grantee = 0"
    ),
    "an object of somebody else": f"SELECT {NAME} {TABLES} AND pg_get_userbyid(c.relowner) <> 'fencewatch_owner'",
    "a function that finds names by its caller's path": (
        f"SELECT p.proname {FUNCTIONS} AND p.prosqlbody IS NULL"
        " AND NOT coalesce(p.proconfig, '{}') @> ARRAY['search_path=pg_catalog, pg_temp']"
    ),
    "a function that everybody may call": (
        f"SELECT p.proname {FUNCTIONS} AND (p.proacl IS NULL OR EXISTS (SELECT"
        " FROM aclexplode(p.proacl) a WHERE a.grantee = 0))"
    ),
    "a function whose owner can sign in or see through row security": (
        f"SELECT p.proname {FUNCTIONS.replace(' WHERE', ' JOIN pg_roles r ON r.oid = p.proowner WHERE')}"
        " AND (r.rolcanlogin OR r.rolsuper OR r.rolbypassrls)"
    ),
    "a policy for everybody": (
        f"SELECT l.polname || ' on ' || {NAME} {TABLES.replace(' WHERE', ' JOIN pg_policy l ON l.polrelid = c.oid WHERE')}"
        " AND l.polroles = '{0}'"
    ),
    "a trigger that a replica's replay would skip": (
        f"SELECT t.tgname || ' on ' || {NAME} {TABLES.replace(' WHERE', ' JOIN pg_trigger t ON t.tgrelid = c.oid WHERE')}"
        " AND NOT t.tgisinternal AND t.tgenabled <> 'A'"
    ),
    "a right on a column that holds a raw identifier, for the pages": (
        f"SELECT {NAME} || '.' || a.attname {TABLES.replace(' WHERE', ' JOIN pg_attribute a ON a.attrelid = c.oid WHERE')}"
        " AND a.attname IN ('tenant_id', 'operation_id', 'payload_ref', 'idempotency_key', 'inner_pad', 'outer_pad')"
        " AND has_column_privilege('fencewatch_web', c.oid, a.attnum, 'SELECT')"
    ),
}
MISTAKES = {
    "a table that does not force row security": (
        "ALTER TABLE work_item NO FORCE ROW LEVEL SECURITY",
        "work_item",
    ),
    "a view that reads with its owner's rights": ("CREATE VIEW stalled AS SELECT * FROM work_item", "stalled"),
    "a copy of rows that no policy guards": (
        "CREATE MATERIALIZED VIEW figures AS SELECT state FROM work_item",
        "figures",
    ),
    "a right on a partition": (
        (
            "CREATE TABLE log (at int) PARTITION BY LIST (at);"
            "CREATE TABLE log_1 PARTITION OF log FOR VALUES IN (1); GRANT SELECT ON log_1 TO fencewatch_web"
        ),
        "log_1 for fencewatch_web",
    ),
    "a right for everybody on a table": ("GRANT SELECT ON job_type TO PUBLIC", "job_type for PUBLIC"),
    "an object of somebody else": ("CREATE TABLE mine (at int)", "mine"),
    "a function that finds names by its caller's path": (
        "CREATE FUNCTION fencewatch.plain() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM work_item'",
        "plain",
    ),
    "a function that everybody may call": (
        "GRANT EXECUTE ON FUNCTION fencewatch.timeline() TO PUBLIC",
        "timeline",
    ),
    "a function whose owner can sign in or see through row security": (
        (
            "GRANT CREATE ON SCHEMA fencewatch TO fencewatch_worker;"
            "ALTER FUNCTION fencewatch.sweep(int) OWNER TO fencewatch_worker"
        ),
        "sweep",
    ),
    "a policy for everybody": (
        "CREATE POLICY open_door ON work_item FOR SELECT USING (true)",
        "open_door on work_item",
    ),
    "a trigger that a replica's replay would skip": (
        "ALTER TABLE work_item ENABLE TRIGGER guard_claim",
        "guard_claim on work_item",
    ),
    "a right on a column that holds a raw identifier, for the pages": (
        "GRANT SELECT (operation_id) ON work_item TO fencewatch_web",
        "work_item.operation_id",
    ),
}


def find_faults(superuser: Any, check: str) -> set[str]:
    found = {name for (name,) in superuser.execute(QUERIES[check]).fetchall()}
    if check == "a table that does not force row security":
        return found ^ WITHOUT_ROW_SECURITY
    return found


@pytest.mark.parametrize("check", QUERIES)
def test_nothing_in_the_catalog_bypasses_row_security(check: str, superuser: Any) -> None:
    assert find_faults(superuser, check) == set()


@pytest.mark.parametrize("check", QUERIES)
def test_each_query_finds_its_mistake(check: str, superuser: Any) -> None:
    mistake, name = MISTAKES[check]
    superuser.execute(mistake)
    assert name in find_faults(superuser, check)


def test_the_pages_read_few_tables_without_row_security(superuser: Any) -> None:
    """The pages may read only those tables without row security that are the same for every tenant."""
    read = superuser.execute(
        f"SELECT {NAME} {TABLES} AND c.relkind IN ('r', 'p') AND NOT c.relforcerowsecurity"
        "   AND has_any_column_privilege('fencewatch_web', c.oid, 'SELECT')"
    ).fetchall()
    of_job_types = {"control_check", "statement", "drill", "rate_limit"}
    of_celery = {"shadow_application", "shadow_finding", "shadow_period", "shadow_task"}
    assert {name for (name,) in read} == {
        *of_job_types,
        *of_celery,
        *("verb_right", "retention_rule", "retention_round", "counted", "rolled_up", "epoch", "attachment"),
    }


def test_a_plain_view_would_have_shown_every_tenant_to_the_pages(superuser: Any, tenants: tuple[str, str]) -> None:
    """This shows why the query about views is needed."""
    superuser.execute("SET ROLE fencewatch_owner")
    superuser.execute("CREATE VIEW plain AS SELECT label FROM tenant")
    superuser.execute("CREATE VIEW invoking WITH (security_invoker = true) AS SELECT label FROM tenant")
    superuser.execute("GRANT SELECT ON plain, invoking TO fencewatch_web")
    superuser.execute("SET ROLE fencewatch_web")
    seen = [superuser.execute(f"SELECT count(*) FROM {view}").fetchone() for view in ("plain", "invoking")]
    assert seen == [(2,), (0,)]
