"""The extra `mount` is small, and a mounted dashboard needs nothing else. test_oldest.py installs it."""

from collections.abc import Callable
from importlib.metadata import packages_distributions, requires

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from fencewatch.dashboard.people import tokens
from fencewatch.workitems.management.extras import PACKAGES
from fencewatch.workitems.states import State
from tests.deploy.sources import MOST_PACKAGES, OF_THE_HOST, PROJECT
from tests.factories.actions import WHY
from tests.factories.items import add_job_type, make_item
from tests.factories.mounted_pages import crawl, follow, submit
from tests.factories.people import add_person
from tests.fixtures.mounted import Mounted

EXTRAS = PROJECT["optional-dependencies"]
HIDE = """
import sys
sys.modules.update(dict.fromkeys([*{0}, *(name for name in sys.modules if name.partition(".")[0] in {0})]))
"""
COMPILE = """
from fencewatch.dashboard.mounted import configuration, routes
from fencewatch.dashboard.templating import get_template
from fencewatch.workitems.conf import options
from fencewatch.workitems.db import own_connections
with own_connections.using(configuration.load()):
    folder = options.ROOT / "templates"
    print(len([get_template(str(file.relative_to(folder))) for file in folder.rglob("*.html")]))
"""


def installed_by(*lines: str) -> set[str]:
    """Return the packages that these requirements bring, by the metadata of their locked versions."""
    seen: set[tuple[str, str]] = set()
    waiting = [Requirement(line) for line in lines]
    while waiting:
        wanted = waiting.pop()
        name = canonicalize_name(wanted.name)
        for extra in {"", *wanted.extras}:
            if (name, extra) not in seen:
                seen.add((name, extra))
                needs = map(Requirement, requires(name) or ())
                waiting += [one for one in needs if not one.marker or one.marker.evaluate({"extra": extra})]
    return {name for name, _ in seen}


def modules_of(packages: set[str]) -> set[str]:
    return {module for module, names in packages_distributions().items() if packages & {*map(canonicalize_name, names)}}


def test_it_adds_few_packages_and_none_of_the_hosts_servers() -> None:
    added = installed_by(*PROJECT["dependencies"], *EXTRAS["mount"]) - installed_by("django", "psycopg[binary]")
    assert "cryptography" in added
    assert len({"fencewatch", *added}) <= MOST_PACKAGES, sorted(added)
    assert not added & OF_THE_HOST


def test_the_check_looks_for_each_of_its_packages() -> None:
    assert set(PACKAGES["mount"]) == modules_of({Requirement(line).name for line in EXTRAS["mount"]})


@pytest.mark.programs
def test_the_pages_need_no_package_of_web_and_name_the_one_that_a_bucket_needs(mount: Callable[..., Mounted]) -> None:
    others = installed_by(*EXTRAS["web"]) - installed_by(*PROJECT["dependencies"], *EXTRAS["mount"], "uvicorn")
    assert others > OF_THE_HOST
    add_job_type()
    digest = make_item(State.QUARANTINED, "tenant-north").op_digest.hex()
    site = mount(
        asgi=True,
        settings=HIDE.format(sorted(modules_of(others))),
        FENCEWATCH_PAYLOADS="s3://payloads",
        FENCEWATCH_BROKER_URL="redis://127.0.0.1:1",
    )
    assert int(site.run("manage.py", "shell", "--verbosity", "0", "-c", COMPILE)) > 100, "each template compiles"
    pia = add_person("pia", None, role="approver")
    client = site.client(pia)
    pages = crawl(client, site.prefix)
    assert len(pages) > 10
    assert {kind: page.status_code for kind, page in pages.items() if page.status_code == 500} == {}

    item = client.get(f"/work/{digest}/")
    assert "data-applied" in follow(client, submit(client, item, "/check/")).text, (
        "it would wake a worker by the broker"
    )
    assert "needs the package boto3" in submit(client, item, "/reveal/", field="payload").text
    bearer = {"Authorization": f"Bearer {tokens.make(user=pia, label='test', days=1)}"}
    answer = client.post(f"/api/v1/items/{digest}/reveal", json={"field": "payload", "reason": WHY}, headers=bearer)
    assert (answer.status_code, "needs the package boto3" in answer.text) == (503, True)
