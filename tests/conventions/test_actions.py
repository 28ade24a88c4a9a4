"""The table of verbs agrees with the templates, the rights in the database, and the documents."""

import os
import re
from collections import Counter
from pathlib import Path
from typing import Any

from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.work.next_step import WAITS
from fencewatch.workitems.verbs import ON_ITEMS, VERBS, documented

ROOT = Path(__file__).parents[2]
TEMPLATES = ROOT / "templates" / "dashboard"
BEGIN, END = "<!-- verbs: begin -->", "<!-- verbs: end -->"
WITHOUT_BUTTON = {
    "search",
    "erase",
    "legal_hold",
    "read_audit",
    "export_audit",
    "sign_off",
    "reveal_payload",
    "review_data_flow",
}  # the verbs about failovers have none either


def test_every_action_has_its_template_and_its_sentence_as_a_next_step() -> None:
    named = {verb.template for verb in ON_ITEMS if verb.template}
    assert {path.name for path in (TEMPLATES / "work/actions").iterdir()} == named
    sentences = (TEMPLATES / "work/_next_step.html").read_text()
    steps = {*(verb.code for verb in ON_ITEMS), "acknowledge", "close_double"} - {"reveal"}
    assert steps <= set(re.findall(r'\bcode == "(\w+)"', sentences)) <= steps | set(WAITS)


def test_every_action_with_a_form_explains_its_consequences() -> None:
    assert [verb.code for verb in ON_ITEMS if bool(verb.template) == bool(verb.consequences)] == []


def test_every_reason_for_a_refusal_has_exactly_one_sentence() -> None:
    refusals = [verb.refusals for verb in VERBS.values()] + [
        ask.refusals for verb in VERBS.values() for ask in verb.inputs
    ]
    assert [
        reason for reason, times in Counter(reason for group in refusals for reason in group).items() if times > 1
    ] == []
    assert all(refusal_message(reason) == sentence for group in refusals for reason, sentence in group.items())


def test_the_documents_have_the_table_of_actions() -> None:
    """If this fails, the table has changed since the document was written. `make manifest` writes it again."""
    documents = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
    (document,) = [path for path in documents if BEGIN in path.read_text()]
    before, _, rest = document.read_text().partition(BEGIN)
    _, _, after = rest.partition(END)
    wanted = f"{before}{BEGIN}\n\n{documented()}\n\n{END}{after}"
    if "FENCEWATCH_TEST_WRITE_MANIFEST" in os.environ:
        document.write_text(wanted)
    assert document.read_text() == wanted


def test_a_fresh_database_has_the_rights_of_the_table_of_actions(superuser: Any) -> None:
    given = set(superuser.execute("SELECT verb, role FROM verb_right").fetchall())
    with_button = {(verb, role) for verb, role in given if verb not in WITHOUT_BUTTON and "lossless" not in verb}
    assert with_button == {(verb.code, role) for verb in VERBS.values() for role in verb.roles}
