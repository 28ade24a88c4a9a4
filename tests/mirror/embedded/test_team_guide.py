"""The page `docs/start/team.md`, followed word by word on pg-boss with a real worker."""

import html
import re
import shlex
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from fencewatch.workitems.mirror.profiles.mistakes import check_profile
from fencewatch.workitems.mirror.profiles.privileges import missing_grants
from fencewatch.workitems.mirror.profiles.profile_file import read_profile
from fencewatch.workitems.mirror.table.connection import Source
from tests.factories.guide_reader import blocks
from tests.fixtures.attach_folder import SIGN_IN, Folder, User
from tests.fixtures.processes import ROOT, wait_until
from tests.mirror.libraries.bank import IS_INVALID
from tests.mirror.libraries.pg_boss import PgBoss
from tests.mirror.team import Team

pytestmark = pytest.mark.programs
TEXT = (ROOT / "docs/start/team.md").read_text()
ATTACH, *COMMANDS = (shlex.split(line)[1:] for line in "".join(blocks(TEXT, "sh")).splitlines())
((FILE, PROFILE),) = re.findall(r"`([\w-]+\.toml)`:\n\n```toml\n(.*?)^```", TEXT, re.MULTILINE | re.DOTALL)
# What the page says that a command prints. `…` stands for what differs between installations.
QUOTED = re.findall(r"(?:prints|, and) `([A-Z][^`]+)`", " ".join(TEXT.split()))


@pytest.fixture
def queue(team: Team, source: Source, tmp_path: Path) -> Iterator[PgBoss]:
    """A pg-boss queue, with the privileges that a start by its URL asks for."""
    with PgBoss.installed(team, tmp_path) as made:
        table = check_profile(source, *read_profile("pg-boss"), acts=False)
        team.run(" ".join(missing_grants(source, table).to_write))
        yield made


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[Folder]:
    (tmp_path / "ops").mkdir()
    with closing(Folder(tmp_path / "ops")) as made:
        yield made


def link(user: User, path: str, pattern: str) -> str:
    """The only address on a page that matches."""
    (found,) = set(re.findall(f'href="({pattern})"', user.client.get(path).text))
    return html.unescape(found)


def test_the_guide_leads_from_one_user_to_an_approved_payload_that_runs_once(queue: PgBoss, folder: Folder) -> None:
    north, south = (queue.enqueue({**IS_INVALID, "shop": shop}) for shop in (17, 42))
    queue.worker()
    queue.wait_for_end(north, south)
    alone = folder.attach("--url", queue.team.url, "--user", "ada")
    folder.page(north)
    alone.stop()

    (folder.path / FILE).write_text(PROFILE)
    running = folder.attach(*ATTACH[1:])
    quarantined = "SELECT FROM work_item WHERE state = 'quarantined' AND tenant_id IN ('17', '42')"
    wait_until(lambda: len(folder.ask(quarantined)) == 2, what="a scan has read the tenants")
    said = running.said + "".join(folder.run(*command) for command in COMMANDS)
    assert len(QUOTED) == 5
    for quoted in QUOTED:
        assert re.search(re.escape(quoted).replace("…", r"\S+"), said), said
    assert "cannot approve" not in said
    ben, cleo, dan, erin = (running.user(*login) for login in re.findall(SIGN_IN, said, re.MULTILINE))

    assert [name in cleo.text("/work/") for name in ("South Toys", "tn_")] == [False, False]
    assert cleo.client.get(folder.page(south)).status_code == 404
    assert ("North Books" in ben.text("/work/"), "South Toys" in ben.text("/work/")) == (True, True)
    assert [bool(ben.form(folder.page(job), "reject")) for job in (north, south)] == [False, True]

    item = link(cleo, link(cleo, "/inbox/", '/inbox/items/[^"]+'), "/work/[0-9a-f]{64}/")
    assert (item, "North Books" in cleo.text(item)) == (folder.page(north), True)
    assert cleo.form(item, "approve") is None
    folder.let_settle()
    assert cleo.send(cleo.form(item, "verdict"), verdict="did_not_happen+approve").status_code == 303
    assert queue.of(north, "state") == "failed"
    assert dan.send(dan.form("/requests/", "agree")).status_code == 303
    wait_until(lambda: queue.of(north, "state") == "completed", what="the worker has run the job")
    assert (queue.bank.payments, queue.bank.runs) == ([north], {north: 2, south: 1})

    rows = re.findall(r"<tr.*?</tr>", erin.client.get("/audit/?verb=approve").text, re.DOTALL)
    (approval,) = (row for row in rows if "North Books" in row)
    assert ("cleo" in approval, "dan" in approval) == (True, True), approval
    assert "South Toys" in erin.text(folder.page(south))
    assert [erin.form(folder.page(south), verb) for verb in ("approve", "reject")] == [None, None]
    assert "Traceback" not in running.said
