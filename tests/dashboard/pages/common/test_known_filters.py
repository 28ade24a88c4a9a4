"""Lists reject unknown filters, because users would mistake the unfiltered list for the result."""

import pytest

from tests.factories.page_forms import text
from tests.factories.people import add_person, signed_in


@pytest.mark.parametrize(
    ("address", "known"),
    [
        (
            "/work/?state=unknown",
            (
                "state, stalled, without_progress, pending, retrying, dead, closed, begun, type, because, fault, target,"
                " tenant, hours, worker, since, until, event, error, attempts, order, sort, cursor"
            ),
        ),
        (
            "/audit/?verb=hold",
            "kind, people, from, to, actor_name, actor, verb, job_type, outcome, tenant, item, batch, request, entry, id, sort",
        ),
        ("/requests/?", "did"),
        ("/inbox/?", "This page has no filter"),
        ("/inbox/items/?type=test.job", "type, because, fault, first"),
    ],
)
def test_an_unknown_filter_is_refused_by_name_with_a_way_on(address: str, known: str, tenants: tuple[str, str]) -> None:
    eva = signed_in(add_person("eva", None, role="auditor"))
    refused = eva.get(f"{address}&utm_source=mail&stat=unknown")
    assert refused.status_code == 400
    assert "“utm_source”, “stat”" in text(refused)
    assert known in text(refused)
    without = address.rstrip("?")
    assert f'href="{without}"' in refused.content.decode()
    assert eva.get(without).status_code == 200
