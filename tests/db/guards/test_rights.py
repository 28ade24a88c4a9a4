"""Rights come with the verbs that a database does not know yet, and stay as an administrator left them."""

from typing import Any

from fencewatch.workitems.db.guards import install


def test_an_upgrade_adds_only_the_rights_of_new_actions(superuser: Any) -> None:
    def rights() -> list[tuple[str, str]]:
        return list(superuser.execute("SELECT role, verb FROM verb_right ORDER BY 1, 2").fetchall())

    before = rights()
    superuser.execute("DROP FUNCTION fencewatch.redrive CASCADE")  # as if the database were older than this verb
    superuser.execute("DELETE FROM verb_right WHERE verb IN ('redrive', 'abandon')")
    superuser.execute("INSERT INTO verb_right (role, verb) VALUES ('viewer', 'revoke')")
    entered = superuser.execute("SELECT max(entry_id) FROM audit_entry").fetchone()
    install.install(again=True)
    assert rights() == sorted([*(right for right in before if right[1] != "abandon"), ("viewer", "revoke")])
    new = superuser.execute(
        "SELECT e.verb, e.subject -> 'is', t.reason FROM audit_entry e JOIN audit_text t USING (entry_id)"
        " WHERE e.entry_id > %s",
        entered,
    )
    assert new.fetchall() == [
        ("right_give", {"role": "operator", "verb": "redrive"}, "comes with the new verb"),
    ]


def test_an_action_that_comes_with_another_goes_only_to_the_roles_that_have_that_one(superuser: Any) -> None:
    superuser.execute("DROP FUNCTION fencewatch.run_now CASCADE")
    superuser.execute("DELETE FROM verb_right WHERE verb IN ('redrive', 'run_now')")
    superuser.execute("INSERT INTO verb_right (role, verb) VALUES ('approver', 'redrive')")
    install.install(again=True)
    assert superuser.execute("SELECT role FROM verb_right WHERE verb = 'run_now'").fetchall() == [("approver",)]
