"""Rules for all pages: unknown query parameters are refused, and the libraries render tables and talk to htmx."""

import re

from fencewatch.workitems.db.tenancy import add_membership
from tests.factories.page_forms import text
from tests.factories.people import add_person, signed_in
from tests.factories.routes import page_routes
from tests.fixtures.processes import ROOT

FOR_MACHINES = {"/alive/", "/health/", "/metrics"}
SIGNING_IN = ("/sign-in/", "/link/")  # forms, which filter nothing


def test_no_list_or_summary_ignores_a_query_parameter(tenants):
    person = add_person("eva", None, role="auditor")
    add_membership(user_id=person.pk, tenant_id=None, role="administrator")
    eva = signed_in(person)
    paths = {f"/{route.pattern}" for route in page_routes() if not route.pattern.converters}
    answers = {
        path: eva.get(f"{path}?wroker=x") for path in sorted(paths - FOR_MACHINES) if not path.startswith(SIGNING_IN)
    }
    shown = {path: answer for path, answer in answers.items() if answer.status_code not in (302, 405)}
    assert len(shown) > 15
    assert [path for path, answer in shown.items() if answer.status_code != 400 or "wroker" not in text(answer)] == []


def test_only_the_template_of_django_tables2_has_a_table():
    with_table = [path.name for path in (ROOT / "templates").rglob("*.html") if "<table" in path.read_text()]
    assert with_table == ["table.html"]


def test_only_django_htmx_reads_and_writes_the_headers_of_htmx():
    lines = [line for path in (ROOT / "dashboard").rglob("*.py") for line in path.read_text().splitlines()]
    (only,) = [line for line in lines if re.search(r"[\"']HX-", line)]
    assert "patch_vary_headers" in only
