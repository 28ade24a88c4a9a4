"""On seeded random states, each count equals the list behind its link, and the API's."""

import html
import re
from urllib.parse import parse_qs, urlsplit

import pytest

from tests.factories.api_client import api_of
from tests.factories.people import add_person, signed_in
from tests.factories.random_fates import TYPES, fill

LINK = re.compile(r'<a [^>]*href="(/work/\?[^"]*)"[^>]*>(.*?)</a>', re.DOTALL)


def counts_on(page):
    """Each count on a page that is a link to the work list, as its address and its number."""
    found = []
    for address, inner in LINK.findall(page):
        if 'class="gauge"' in inner and inner.startswith("<span>"):  # a share of a cause; its label may hold a number
            inner = inner.partition("</span>")[2]
        words = " ".join(re.sub(r"<[^>]+>", " ", re.sub(r"<time.*?</time>", "", inner)).split())
        if number := re.search(r"(\d+) of \d+", words) or re.search(r"(?<![\w/.])(\d+)(?![\d.]| %| min)", words):
            is_count = words.startswith(number[0]) or "<strong>" in inner
            found += [(html.unescape(address), int(number[1]))] * is_count
    return found


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in (2, 3))])
def test_each_count_equals_its_list_and_the_apis(tenants, superuser, seed):
    omar = add_person("omar", None)
    fill(seed, tenants, superuser, omar)
    for user in (omar, add_person("ada", tenants[0])):
        browser, api = signed_in(user), api_of(user)
        overview = browser.get("/").text
        causes = api.get("causes").json()["causes"]
        addresses = set(map(html.unescape, re.findall(r'href="(/causes/\?[^"#]*)"', overview)))
        assert len(addresses) == len(causes) > 3
        shown = {"/": counts_on(overview)} | {
            one: counts_on(browser.get(one).text) for one in ("/job-types/", *addresses)
        }
        assert all(shown.values())
        assert len(shown["/"]) >= len(causes) + 10, "every tile and every cause has its count"
        assert len(shown["/job-types/"]) >= 2 * len(TYPES) + 3
        for address, number in {one for counts in shown.values() for one in counts}:
            listed = re.search(r'id="work-title"><span class="figures">(\d+)<', browser.get(address).text)
            query = parse_qs(urlsplit(address).query)
            assert (int(listed[1]), api.get("items", **query).json()["count"]) == (number, number), address
        for cause in causes:
            items = api.get("items", **cause["filters"], limit=100).json()["items"]
            acted = sum(item["may_have_acted"] for item in items)
            assert (len(items), acted) == (cause["count"], cause["may_have_acted"]), cause["filters"]
