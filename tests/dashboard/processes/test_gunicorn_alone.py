"""The dashboard of `fencewatch attach` stays small: one process, and no unused packages."""

import signal

import httpx
import pytest

from fencewatch.dashboard.embedded.installation import PAGES
from fencewatch.demo import servers
from fencewatch.demo.descendants import descendants
from tests.fixtures.processes import WAIT_SECONDS, wait_until

pytestmark = pytest.mark.programs
APPLICATION = """
import re, sys
from fencewatch.dashboard import urls, wsgi

def application(environ, start_response):
    if environ["PATH_INFO"] == "/spin":
        re.match("(a+)+b", "a" * 99)
    start_response("200 OK", [])
    return [" ".join(sys.modules).encode()]
"""


@pytest.fixture
def start(database, tmp_path, request):
    def started(*options: str):
        (tmp_path / "probe.py").write_text(APPLICATION)
        bind = f"127.0.0.1:{servers.free_port()}"
        variables = database.environment | {"FENCEWATCH_BIND": bind, "FENCEWATCH_BROKER_URL": ""}
        process = servers.spawn(
            [*PAGES, *options, "probe"], log=tmp_path / "log", environment=variables, folder=tmp_path
        )
        request.addfinalizer(lambda: servers.end(process))
        wait_until(lambda: servers.answers_http(f"http://{bind}"), what="it answers", process=process)
        return process, f"http://{bind}"

    return started


@pytest.mark.parametrize(("workers", "children"), [(1, 0), pytest.param(2, 2, marks=pytest.mark.long)])
def test_only_several_workers_have_a_master(start, workers, children):
    process, url = start(f"--workers={workers}")
    wait_until(lambda: len(descendants(process.pid)) == children, what="all workers run")
    modules = set(httpx.get(url, timeout=WAIT_SECONDS, trust_env=False).text.split())
    assert modules & {"django", "celery", "kombu", "requests", "jsonschema_rs"} == {"django"}
    process.terminate()
    assert process.wait(WAIT_SECONDS) == 0


def test_a_worker_whose_event_loop_gets_no_turn_ends(start):
    process, url = start("--workers=1", "--timeout=2")
    with pytest.raises(httpx.TransportError):
        httpx.get(f"{url}/spin", timeout=WAIT_SECONDS, trust_env=False)
    assert process.wait(WAIT_SECONDS) == -signal.SIGPROF
