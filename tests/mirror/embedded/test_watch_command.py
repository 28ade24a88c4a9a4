"""`fencewatch watch` as a person runs it."""

import re
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Page, expect

from fencewatch.demo import servers
from fencewatch.demo.descendants import all_processes, descendants
from tests.fixtures.attach_folder import Folder
from tests.fixtures.processes import WAIT_SECONDS, StartProcess, wait_until
from tests.mirror.team import Team

type Start = Callable[..., tuple[Any, Path]]


@pytest.fixture
def start(start_process: StartProcess, tmp_path: Path) -> Start:
    def watch(url: str, *options: str, **variables: str) -> tuple[Any, Path]:
        command = ("-m", "fencewatch", "watch", "--url", url, "--port", str(servers.free_port()), *options)
        return start_process(*command, HOME=str(tmp_path), **variables)

    return watch


def folders(home: Path) -> list[Path]:
    return list(home.glob(".cache/fencewatch-watch/*"))


def sign_in(page: Page, log: Path, person: str) -> None:
    (url,) = re.findall(r"Open (\S+)", log.read_text())
    page.goto(url)
    page.fill("input[name=username]", person)
    page.fill("input[name=password]", re.findall(rf"as {person} with the password (\S+)", log.read_text())[0])
    page.keyboard.press("Enter")
    page.wait_for_url(url)


def test_a_wrong_password_is_refused_before_anything_starts(team: Team, start: Start, tmp_path: Path) -> None:
    process, log = start(team.url.replace("sesame-open", "sesame-shut"))
    assert process.wait(WAIT_SECONDS) == 1
    assert re.fullmatch(
        r"CommandError: the database cannot be read: .*password authentication failed.*\n", log.read_text()
    )
    assert "sesame" not in log.read_text()
    assert folders(tmp_path) == []


@pytest.mark.programs
def test_a_draft_comes_with_the_whole_command_line_without_the_password(team: Team, tmp_path: Path) -> None:
    team.run("ALTER TABLE work_item RENAME state TO status")
    (folder := Folder(tmp_path / "ops")).path.mkdir()
    port = servers.free_port()
    said = folder.refusal("watch", "--url", team.url, "--port", str(port), "--user", "ann=acme", HOME=str(tmp_path))
    url = team.url.replace(":sesame-open", "")
    assert f"fencewatch watch --url {url} --port {port} --person ann=acme --profile profile.toml\n" in said
    assert folder.names == ["profile.toml"]


@pytest.mark.long
def test_watch_serves_live_pages_and_leaves_nothing_behind(
    team: Team, start: Start, new_page: Callable[..., Page], tmp_path: Path
) -> None:
    team.add("unknown", 2)
    team.add("unknown", 1, tenant="other")
    for_source = {"PGPASSWORD": "sesame-open", "PGOPTIONS": "-c default_transaction_read_only=on"}
    process, log = start(team.url.replace(":sesame-open", ""), "--person", "ann=other", **for_source)
    wait_until(lambda: "or as ann" in log.read_text(), what=f"it is ready (see {log})", process=process)
    page, of_ann = new_page(), new_page()
    sign_in(page, log, "operator")
    sign_in(of_ann, log, "ann")
    expect(page.locator(".tile.s-unknown b")).to_have_text("3", timeout=WAIT_SECONDS * 1000)
    expect(of_ann.locator(".tile.s-unknown b")).to_have_text("1", timeout=WAIT_SECONDS * 1000)

    team.run("ALTER TABLE work_item RENAME TO elsewhere")
    expect(page.locator("#mirror")).to_contain_text("The table cannot be read", timeout=WAIT_SECONDS * 1000)
    team.run("ALTER TABLE elsewhere RENAME TO work_item; UPDATE work_item SET state = 'succeeded'")
    expect(page.locator("main")).to_contain_text("All clear", timeout=WAIT_SECONDS * 1000)
    expect(page.locator("#mirror")).not_to_contain_text("cannot be read")
    page.close()
    of_ann.close()

    started, (folder,) = set(descendants(process.pid)), folders(tmp_path)
    data = (folder / "postgres/data").resolve()
    assert folder.stat().st_mode & 0o777 == data.stat().st_mode & 0o777 == 0o700
    assert not any(b"sesame" in Path(f"/proc/{pid}/cmdline").read_bytes() for pid in started if pid in all_processes())
    process.send_signal(signal.SIGINT)
    assert process.wait(WAIT_SECONDS) == 0
    assert not started & set(all_processes())
    assert (folders(tmp_path), data.exists()) == ([], False)


@pytest.mark.long
def test_watch_deletes_the_mirror_of_a_killed_run_and_can_be_stopped_during_start_up(
    team: Team, start: Start, tmp_path: Path
) -> None:
    process, log = start(team.url)
    wait_until(lambda: "with the password" in log.read_text(), what=f"it is ready (see {log})", process=process)
    started, (old,) = set(descendants(process.pid)), folders(tmp_path)
    process.send_signal(signal.SIGKILL)
    process.wait(WAIT_SECONDS)

    def have_ended() -> bool:
        return all(one.is_zombie for pid, one in all_processes().items() if pid in started)

    wait_until(have_ended, what="its programs have ended")
    process, log = start(team.url)
    wait_until(lambda: "Starting" in log.read_text() and not old.exists(), what="it starts", process=process)
    wait_until(lambda: (folders(tmp_path)[0] / "fencewatch.env").exists(), what="it is being set up", process=process)
    started = set(descendants(process.pid))
    process.send_signal(signal.SIGTERM)
    assert process.wait(WAIT_SECONDS) == 0
    assert have_ended()
    assert folders(tmp_path) == []
