"""Every name that the code can write to the audit log or to an item's history, and every permission, has a label."""

import re
from collections.abc import Iterator

from fencewatch.workitems.audit.check_audit import KIND_OF_VERB
from fencewatch.workitems.states import ARROWS
from fencewatch.workitems.verbs import ON_ITEMS, VERBS, labels
from tests.fixtures.processes import ROOT

SOURCE = "\n".join(
    path.read_text()
    for path in sorted((ROOT / "workitems").rglob("*"))
    if path.suffix in (".sql", ".py") and "migrations" not in path.parts
)
# A name in an expression is a result, unless the expression compares it or uses it as a key.
RESULT = r"""(?:^\s*|THEN |ELSE )['"]([a-z_]+)['"]"""


def results(pattern: str) -> Iterator[str]:
    """Yield the names to which the expressions that `pattern` finds can evaluate."""
    expressions = re.findall(pattern, SOURCE, re.DOTALL)
    assert expressions, pattern
    for expression in expressions:
        yield from re.findall(RESULT, expression)


def action_settings() -> set[str]:
    """The names that reach both the history and the audit log through the setting fencewatch.action."""
    return set(results(r"""set_config\('fencewatch\.action',[^;]{0,60}?['"]verb['"][:,]( ['"]\w+['"])"""))


def test_every_audit_entry_has_a_label() -> None:
    link_steps = set(results(r"enter_link\(l,( '\w+')"))
    written = {
        *VERBS,
        *KIND_OF_VERB,
        *action_settings(),
        *results(r"\.enter(?:_erasure|_token)?\((\s*(?:CASE.*? END|['\"]\w+['\"]))"),
        *results(r"\bverb := (CASE[^;]*'rule_\w+' END)"),
        *results(r"\.enter_own\(\w+,( '\w+')"),
        *results(r"VALUES \(('group_\w+'), OLD"),
        *results(r", \(('group_\w+'), NEW"),
        *results(r"FUNCTION fencewatch\.administration_verb\(.*?\$\$(.*?)\$\$"),
        *re.findall(r"WHEN '((?:second_factor|recovery_codes)_\w+)' THEN", SOURCE),
        *(f"{kind}_{step}" for kind in ("invitation", "password_link", "sign_in_link") for step in link_steps),
    }
    assert {"job_type_put", "void", "move_begin", "account_delete", "token_add", "second_factor_off"} <= written
    assert sorted(written ^ labels.ENTRIES.keys()) == []


def test_every_event_of_the_history_has_a_label() -> None:
    written = {
        *(verb.code for verb in ON_ITEMS),
        *(verb for _, verb, _ in ARROWS if verb != "heartbeat"),  # a heartbeat writes no event
        *action_settings(),
        *results(
            r"INSERT INTO fencewatch\.work_event \(item_id, tenant_digest, verb,[^;]*?\.tenant_digest,(\s*(?:CASE.*? END|'\w+'))"
        ),
        *results(
            r"INSERT INTO fencewatch\.work_event \(\s+item_id, tenant_digest, verb,[^;]*?\.tenant_digest,( '\w+')"
        ),
    }
    assert {"enqueue", "error", "rejected", "seen", "adopt", "sweep"} <= written
    assert sorted(written - labels.EVENTS.keys()) == []


def test_every_permission_has_a_label() -> None:
    asked = set(results(r"fencewatch\.(?:person_may|tenants_open_to|not_theirs)\(('\w+')"))
    assert {"read_audit", "reveal_payload"} <= asked
    assert sorted(asked - labels.PERMISSIONS.keys()) == []


def test_no_two_audit_entries_share_a_label() -> None:
    assert len(set(labels.ENTRIES.values())) == len(labels.ENTRIES)
