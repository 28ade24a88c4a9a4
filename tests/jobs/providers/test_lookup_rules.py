"""The caution that lookups in Python code keep about a list which says nothing of its pages."""

import httpx
import pytest

from fencewatch.workitems.jobs.providers.lookup_rules import MORE_PAGES, why_incomplete


@pytest.mark.parametrize(("listed", "why"), [(9, ""), (10, MORE_PAGES), (12, MORE_PAGES), (32, MORE_PAGES)])
def test_ten_entries_or_more_may_be_a_full_page(listed, why):
    entries = [{"id": number} for number in range(listed)]
    assert why_incomplete(httpx.Response(200, json={"data": entries}), entries) == why
    assert why_incomplete(httpx.Response(200, json={"data": entries, "has_more": False}), entries) == ""
