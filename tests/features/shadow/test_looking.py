"""`fencewatch shadow` for people who have nothing but the address of a broker."""

import re
import signal
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Page, expect

from fencewatch.demo import servers
from fencewatch.demo.descendants import all_processes, descendants
from tests.fixtures.brokers import Valkey
from tests.fixtures.cluster import Database
from tests.fixtures.processes import WAIT_SECONDS, StartProcess, wait_until


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Path]:
    yield tmp_path
    servers.erase_postgres(folder=tmp_path / ".cache/fencewatch-shadow/postgres")


@pytest.mark.long
def test_one_command_leads_to_a_page_that_names_what_ran_twice(
    home: Path,
    shop: Any,
    start_shop: Callable[..., Any],
    start_process: StartProcess,
    valkey: Valkey,
    database: Database,
    new_page: Callable[..., Page],
) -> None:
    start_shop("a", "--pool=threads", "--concurrency=12")
    began = time.monotonic()
    unset = {name: None for name in database.environment if name.startswith(("FENCEWATCH_", "DJANGO_"))}
    command = ("-m", "fencewatch", "shadow", valkey.url, "--port", str(servers.free_port()))
    process, log = start_process(*command, HOME=str(home), **unset)
    wait_until(lambda: "with the password" in log.read_text(), what=f"it is ready (see {log})", process=process)
    ((url, person, password),) = re.findall(
        r"Open (\S+)\s+and sign in as (\S+) with the password (\S+)", log.read_text()
    )
    page = new_page()
    page.goto(url)
    page.fill("input[name=username]", person)
    page.fill("input[name=password]", password)
    page.keyboard.press("Enter")
    page.wait_for_url(url)
    print(f"the first page after {time.monotonic() - began:.0f} s")

    wait_until(lambda: "Watching 1 worker" in log.read_text(), what="it found the worker", process=process)
    expect(page.locator("main")).to_contain_text(shop.invoice.delay(2.2).id, timeout=WAIT_SECONDS * 1000)
    page.close()
    started = set(descendants(process.pid))
    process.send_signal(signal.SIGINT)
    assert process.wait(WAIT_SECONDS) == 0
    assert not started & set(all_processes())
