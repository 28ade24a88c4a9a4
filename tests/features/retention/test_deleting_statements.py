"""Each statement that deletes users' data asks for the period in force, and looks at legal holds.

A statement does so if it, a function that it calls, or a statement that sets one of its variables does. Otherwise
each statement that calls its function must. A new table counts as users' data until it is listed here.
"""

import re

import pytest

from tests.fixtures.processes import ROOT

NOT_USERS_DATA = {
    "accounts and configuration": "membership team_member teams_decide verb_right worker_scope group_mapping"
    " one_time_link second_factor producer_token retention_rule former_period job_type job_type_version replaced_task"
    " periodic_job tenant_hold shared_hold sign_in_limit sign_in_failure adoption installed django_migrations",
    "counts, and what is computed from other tables": "minute_total marker rollup rollup_delta cause_rollup"
    " waiting_count mirror_count old_rows retention_count payload_seen twin control_check shadow_finding former_digest"
    " job_flow finished_count name_in_use",
    "work lists of our own processes": "audit_unsealed notice notice_channel intake_delivery intent owed_erasure"
    " erasure_item payload_leftover deleted_key held_snapshot turn limit_start limit_cursor rate_limit early_webhook"
    " worker_presence worker_release job_type_presence payload_reservation fencewatch_test_queue",
    "of no tenant, and kept by their periods": "django_session action_token",
}
# A user has named these data, so they have no period. The first function of each pair looks at holds for the second.
ON_REQUEST = {"erase": "erase", "take_traces": "take_traces", "bury_deleted": "check_deleted"}
EXCEPTIONS = {
    ("move_to_archive", "work_item"): "the row moves",
    ("forget", "erasure"): "a preview",
    ("open_batch", "batch"): "previews",
    ("compare_lines", "report_item"): "a comparison that is made anew",
    ("outcomes_sent", "outbox"): "a broker has taken them",
    ("leftovers_deleted", "*"): "what payload_leftovers has returned and locked, after asking for both",
    ("note_error", "handler_error"): "an open item keeps its latest errors, and all during a hold",
    ("start_task", "task_attempt"): "an open item keeps its latest attempts, and all during a hold",
    ("clear_drills", "*"): "the made-up items of a drill",
    ("drop_passed", "*"): "copies of attached rows that never needed a person; a hold on one makes it stay",
    ("inherit_from_tombstones", "mirrored_row"): "a tombstone whose row has an item again",
    ("empty_part", "*"): "events that forget_history has given up",
    ("retire_tenant_key", "tenant_key"): "a key that nothing uses",
    ("forget_tenant", "tenant"): "the pointer to a tenant that another shard has erased",
    ("take_rows", "*"): "a shard's copy of the configuration",
    ("leave", "taken_cause"): "a user gives up an assignment",
    ("forget", "taken_cause"): "assignments last a week, and a hold keeps their notes",
}
IN_PYTHON = {
    "features/project/between_tests.py": "the test database of a project",
    "features/adoption/undo_table.py": "archived rows move back",
    "features/adoption/undo_placeholder.py": "tombstones of rows that stay",
    "features/cluster/moving/copy.py": "rows that another shard has",
    "features/cluster/moving/staged_rows.py": "rows that another shard has",
    "mirror/store/attachment.py": "the tenant of an empty installation",
    "mirror/table/statements.py": "a row of the team's queue, by a profile's statement in an audited action",
    "mirror/table/grants.py": "nothing: it finds the privileges of such a statement",
    "mirror/profiles/profile_file.py": "nothing: a message quotes such a statement",
}
FUNCTIONS = """
SELECT proname, string_agg(coalesce(pg_get_function_sqlbody(oid), prosrc), ';') FROM pg_proc
 WHERE pronamespace = 'fencewatch'::regnamespace GROUP BY proname
"""


def deleted_by(text):
    tables = re.findall(r"(?<![.\w])(?:DELETE\s+FROM|TRUNCATE)\s+(?:fencewatch\.)?([a-z_%{][\w$]*)", text)
    return set(tables) - set(" ".join(NOT_USERS_DATA.values()).split())


def unguarded(superuser):
    """Return (function, table) for each deletion that misses the period or the holds."""
    bodies = {name: re.sub("--.*", "", body) for name, body in superuser.execute(FUNCTIONS)}

    def reaches(text, wanted, seen):
        called = set(re.findall(r"(\w+)\(", text)) & bodies.keys() - seen
        seen |= called
        return bool(re.search(wanted, text)) or any(reaches(bodies[name], wanted, seen) for name in called)

    def with_variables(function, statement):
        for earlier in reversed(bodies[function].partition(statement)[0].split(";")):
            assigned = re.findall(r"(\w+)(?: [\w.\[\]]+)? :=|(?<!INSERT) INTO ((?:\w+, )*\w+)", earlier)
            if any(re.search(rf"(?<![.\w]){name}\b", statement) for name in re.findall(r"\w+", str(assigned))):
                statement += earlier
        return statement

    def is_guarded(function, statement):
        if function in ON_REQUEST:
            return reaches(bodies[ON_REQUEST[function]], r"\blegal_hold\b", set())
        text = with_variables(function, statement)
        if all(reaches(text, wanted, set()) for wanted in (r"\bkept_days\(", r"\blegal_hold\b")):
            return True
        calls = [(name, one) for name, body in bodies.items() for one in body.split(";") if f".{function}(" in one]
        return bool(calls) and all((call[0], "*") in EXCEPTIONS or is_guarded(*call) for call in calls)

    return {
        (function, table)
        for function, body in bodies.items()
        for statement in body.split(";")
        for table in deleted_by(statement)
        if (function, "*") not in EXCEPTIONS and (function, table) not in EXCEPTIONS
        if not is_guarded(function, statement)
    }


def test_no_function_deletes_users_data_without_the_period_and_the_holds(superuser):
    assert not (found := sorted(unguarded(superuser))), str(found)


@pytest.mark.parametrize(
    ("function", "old", "new", "table"),
    [
        ("forget_messages", "fencewatch.kept_since('conflict', k.job_type)", "now()", "enqueue_conflict"),
        ("forget_messages", "k.since AND NOT fencewatch.has_legal_hold(ARRAY[o.tenant_digest])", "k.since", "outbox"),
        ("forget", "RETURN greatest", "PERFORM fencewatch.bury('{}', '{}'); RETURN greatest", "work_item"),
    ],
    ids=["no period", "no holds", "another caller"],
)
def test_the_check_finds_such_a_statement(superuser, function, old, new, table):
    (definition,) = superuser.execute("SELECT pg_get_functiondef(%s::regproc)", [function]).fetchone()
    with superuser.transaction(force_rollback=True):
        superuser.execute(definition.replace(old, new))
        assert table in {found for _, found in unguarded(superuser)}


def test_python_deletes_no_users_data():
    found = {
        str(file.relative_to(ROOT / top))
        for top in ("workitems", "dashboard")
        for file in (ROOT / top).rglob("*.py")
        if deleted_by(file.read_text())
    }
    assert found == IN_PYTHON.keys()
