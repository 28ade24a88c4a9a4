"""An installation moves from a laptop to a server behind nginx, as `attach.md` and `attach-service.md` describe."""

import re
import signal
import ssl
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import httpx
import psycopg
import pytest

from fencewatch.dashboard.embedded.postgres import Postgres, erase_postgres, start_postgres
from fencewatch.demo import servers
from tests.factories.guide_reader import blocks, passwords_in
from tests.factories.plain_table import KEY, TABLE
from tests.fixtures.attach_folder import Folder, User, words
from tests.fixtures.processes import ROOT, WAIT_SECONDS, wait_until
from tests.fixtures.skips import require
from tests.mirror.kinds import ROWS
from tests.mirror.service_host import Host
from tests.mirror.team import Team

pytestmark = [pytest.mark.programs, pytest.mark.long]
PAGES = ("start/attach", "start/own-table", "operate/attach-backups", "start/attach-service")
TEXT = "".join((ROOT / f"docs/{page}.md").read_text() for page in PAGES)
CERTIFY = (
    "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ops.example -addext subjectAltName=IP:127.0.0.1"
    " -keyout key.pem -out certificate.pem"
)
LASTING = (
    "SELECT operation_id, op_digest FROM work_item",
    "SELECT username, password, role::text FROM auth_user u JOIN membership m ON m.user_id = u.id",
    "SELECT e::text FROM audit_entry e",
)
STALLED = 200


def block(language: str, having: str) -> str:
    return next(one for one in blocks(TEXT, language) if having in one)


def command(pattern: str) -> str:
    return next(line for line in "".join(blocks(TEXT, "sh")).splitlines() if re.search(pattern, line))


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Postgres]:
    started = start_postgres(folder=tmp_path / "server", settings={"fsync": "off", "shared_buffers": "16MB"})
    for name in ("shop", "fencewatch"):
        started.make_database(name)
    yield started
    started.stop()
    erase_postgres(folder=started.folder)


@pytest.fixture
def shop(server: Postgres) -> Iterator[Team]:
    with psycopg.connect(server.url(database="shop"), autocommit=True) as superuser:
        team = Team(superuser=superuser, role="ops", url="")
        team.run(f"{TABLE}; {KEY}; {ROWS}; {block('sql', 'CREATE ROLE')}")
        team.add("claimed", STALLED)
        yield team


@pytest.fixture
def host(server: Postgres) -> Iterator[Host]:
    require("nginx")
    replaced = {
        "postgresql://postgres:PASSWORD@127.0.0.1:5432/fencewatch": server.url(database="fencewatch"),
        ":5432/": f":{server.port}/",
        "127.0.0.1:8100": f"127.0.0.1:{servers.free_port()}",
    }
    with tempfile.TemporaryDirectory() as root, ExitStack() as stack:
        yield Host(Path(root), stack, replaced)


def through_nginx(host: Host, site: str) -> httpx.Client:
    """Start nginx with `site`, and return a client that sends the Host and Origin headers of a browser."""
    port, trust = (
        host.start_nginx(site),
        ssl.create_default_context(cafile=host.root / "etc/fencewatch/certificate.pem"),
    )
    headers = {"Host": f"ops.example:{port}", "Origin": f"https://ops.example:{port}"}
    options: dict[str, Any] = {"headers": headers, "verify": trust, "timeout": WAIT_SECONDS, "trust_env": False}
    return host.stack.enter_context(httpx.Client(base_url=f"https://127.0.0.1:{port}", **options))


def test_digests_users_and_audit_log_survive_a_move_to_a_server_behind_nginx(shop: Team, host: Host) -> None:
    host.install(command("pip install"))
    laptop, trial, service = (
        Folder(host.folder(f"var/lib/{name}")) for name in ("laptop", "trial", "fencewatch-attach")
    )
    bind = host.typed("127.0.0.1:8100")
    first = host.start(command("attach --url"), laptop.path, FENCEWATCH_BIND=bind).ready()
    assert laptop.file.stat().st_uid != 0
    ada, ben, page = first.user("ada"), first.user("ben"), laptop.page("unknown")
    ada.act(page, "verdict", second=ben, verdict="did_not_happen", evidence="not on the statement")
    ada.act(page, "redrive", second=ben)
    token = laptop.token("ada", first.passwords["ada"])

    backup = host.start(command("backup create"), laptop.path)
    for number in range(1, STALLED + 1):
        ada.act(laptop.page(f"claimed-{number}"), "revoke")
        if backup.process.poll() is not None:
            break
    assert backup.process.wait(WAIT_SECONDS) == 0
    host.run("PGPASSWORD=PASSWORD " + command(r"backup restore \S+$"), trial.path)
    copy = host.start(f"fencewatch attach --port {servers.free_port()}", trial.path).ready()
    host.run("fencewatch audit verify", trial.path)
    assert "fencewatch restored" in copy.user("ben", first.passwords["ben"]).text(page)
    copy.stop()

    shop.run(block("sql", "ALTER ROLE"))
    first.stop()
    second = host.start(command("NEW_PASSWORD"), laptop.path, FENCEWATCH_BIND=bind).ready()
    ada.act(laptop.page("stalled"), "revoke")
    before = [set(laptop.ask(statement)) for statement in LASTING]
    second.stop()

    host.run(command("backup create"), laptop.path)
    host.run("PGPASSWORD=NEW_PASSWORD " + command("backup restore .* --admin-url"), service.path)
    host.run(command("restored .*moved"), service.path)
    variables, etc = host.typed(block("ini", "PGPASSWORD")), host.folder("etc/fencewatch")
    (etc / "attach.env").write_text(variables.replace("=PASSWORD", "=NEW_PASSWORD"))
    host.run(CERTIFY, etc)
    unit, site = host.start_unit(block("ini", "[Unit]")), block("nginx", "server")
    ada, ben = User(through_nginx(host, site)), User(through_nginx(host, site))
    ada.sign_in("ada", first.passwords["ada"])
    ben.sign_in("ben", first.passwords["ben"])
    wait_until(lambda: httpx.get(f"http://{bind}/health/", trust_env=False).is_success, what="it is healthy")
    host.run(command("curl"), service.path)
    service.approve("quarantined", ada, ben)

    states = dict(shop.run("SELECT operation_id, state FROM work_item").fetchall())
    assert [states[name] for name in ("unknown", "stalled", "quarantined")] == ["queued", "unknown", "queued"]
    assert "Queued" in ada.text(page)
    assert ada.client.get("/api/v1/items", headers={"Authorization": f"Bearer {token}"}).status_code == 200
    digests, users, log = (set(service.ask(statement)) for statement in LASTING)
    assert [digests, users, log & before[2]] == before
    host.run("fencewatch audit verify", service.path)
    added = host.run(command("runuser").partition(" -- ")[2], service.path)  # the host runs it as the service's user
    User(through_nginx(host, site)).sign_in("cleo", passwords_in(added)["cleo"])

    assert "X-Forwarded-For" not in unit.said
    for line, mistake, named in (
        (r"proxy_set_header Host .*", "", "Host header names 127.0.0.1"),
        (r"\$http_host", "$host", "Host header, with its port"),
        (r"proxy_set_header X-Forwarded-Proto .*", "", "no X-Forwarded-Proto"),
        (r"proxy_pass", "proxy_bind 127.0.0.2; proxy_pass", "FENCEWATCH_PROXY_ADDRESSES"),
    ):
        assert named in words(through_nginx(host, re.sub(line, mistake, site)).post("/sign-in/"))
    assert through_nginx(host, re.sub(r".*X-Forwarded-For.*", "", site)).get("/sign-in/").is_success
    assert "X-Forwarded-For" in unit.said
    unit.stop(signal.SIGTERM)
