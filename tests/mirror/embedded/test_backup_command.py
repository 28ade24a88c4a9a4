"""`fencewatch backup create` and `restore` of an attached installation, as a person runs them."""

import contextlib
import itertools
import os
import re
import secrets
import shutil
import signal
import subprocess
import sys
import zipfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx
import psycopg
import pyotp
import pytest

from fencewatch.dashboard.embedded import own_urls
from fencewatch.dashboard.embedded.postgres import Postgres, erase_postgres, start_postgres
from fencewatch.demo.servers import free_port
from fencewatch.workitems.features.audit.signing_keys import make_key, write_key
from fencewatch.workitems.features.setup.setup_steps import ATTACHED
from fencewatch.workitems.mirror.table.connection import parse_url
from tests.factories.plain_table import KEY, TABLE
from tests.factories.second_factor import CODE, SET_UP, key_on
from tests.fixtures.attach_folder import Folder, User
from tests.fixtures.processes import WAIT_SECONDS, wait_until
from tests.fixtures.releases import code_of
from tests.mirror.kinds import ROWS

pytestmark = [pytest.mark.programs, pytest.mark.xdist_group("backup_command")]
PROFILE = """
table = "work_item"
key = ["tenant_id", "operation_id"]
[read]
state = "state"
claimable = "state = 'queued'"
tenant_id = "tenant_id"
operation_id = "operation_id"
lease_expires_at = "lease_expires_at"
[write]
park = "state = 'unknown'"
requeue = "state = 'queued'"
"""
KEPT = """
SELECT ARRAY(SELECT (username, password)::text FROM auth_user ORDER BY 1),
       ARRAY(SELECT op_digest FROM work_item ORDER BY 1), (SELECT chained FROM audit_seal WHERE seal_id = 1)
"""
OF_SERVICE = {
    "FENCEWATCH_URL": "https://ops.example",
    "FENCEWATCH_ALLOWED_HOSTS": "ops.example",
    "FENCEWATCH_INSECURE_HTTP": "0",
    "FENCEWATCH_SCRIPT_NAME": "/ops",
    "FENCEWATCH_NOTICES": "absent.toml",  # the file is missing, so a program that reads it fails to start
    "FENCEWATCH_CHAT_URL": "no URL",  # likewise
}
type NewFolder = Callable[[], Folder]


@dataclass(frozen=True, kw_only=True)
class Original:
    """A stopped installation, and a backup of it that was made in the middle of a revoke."""

    folder: Folder
    backup: str
    passwords: dict[str, str]
    token: str
    second_factor: pyotp.TOTP  # of ben
    kept: list[Any]
    first_start: str  # what it printed


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Postgres]:
    """A PostgreSQL server with the team's table, and an administrator who is no superuser."""
    made = start_postgres(folder=tmp_path_factory.mktemp("server"), settings={"fsync": "off"})
    made.make_database("shop")
    with psycopg.connect(made.url(database="shop")) as connection:
        connection.execute(f"{TABLE}; {KEY}; {ROWS}; CREATE ROLE admin LOGIN CREATEROLE PASSWORD 'admin'")
    yield made
    made.stop()
    erase_postgres(folder=made.folder)


@pytest.fixture(scope="module")
def new_folder(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NewFolder]:
    with contextlib.ExitStack() as stack:
        yield lambda: stack.enter_context(contextlib.closing(Folder(tmp_path_factory.mktemp("ops"))))


@pytest.fixture(scope="module")
def original(server: Postgres, new_folder: NewFolder) -> Original:
    folder, outside, url = new_folder(), new_folder().path, server.url(database="shop")
    (outside / "profile.toml").write_text(PROFILE)
    (folder.path / "seals").mkdir()
    exported = {
        "FENCEWATCH_AUDIT_PUBLISH": f"{folder.path}/seals",
        "FENCEWATCH_AUDIT_KEY_FILE": str(outside / "audit.key"),
    }
    exported |= {"FENCEWATCH_SEAL_EVERY_SECONDS": "1", "FENCEWATCH_PUBLISH_EVERY_SECONDS": "1"}
    write_key(outside / "audit.key", make_key("test"))
    running = folder.attach(f"--url={url}", "--user=ada", "--user=ben", f"--profile={outside}/profile.toml", **exported)
    with folder.file.open("a") as file:
        file.write(f"# was {url}\nDATABASE_URL={url}\nSTRIPE_KEY=sk_1\n")
    token, ada, page = folder.token("ada", running.passwords["ada"]), running.user("ada"), folder.page("stalled")
    ben = running.user("ben")
    second_factor = pyotp.TOTP(key_on(ben.client.get(SET_UP)))
    assert send_code(ben, SET_UP, second_factor.now()).is_success
    wait_until(lambda: folder.ask("SELECT 1 FROM audit_publication"), what="a seal is published")
    with ThreadPoolExecutor() as pool, commits_wait(server):
        action = pool.submit(ada.act, page, "revoke")
        wait_until(lambda: action.done() or folder.ask("SELECT 1 FROM intent"), what="the action is under way")
        stray = {"PGSSLMODE": "require", ATTACHED: server.url(database="staging")}
        said = folder.run("backup", "create", backup := f"{folder.path}.zip", **exported | stray)
        assert "leads elsewhere" in said
        assert "Of the environment, the backup has FENCEWATCH_AUDIT_KEY_FILE, " in said
        assert folder.ask("SELECT 1 FROM intent"), action.result()
    kept = folder.ask(KEPT)
    running.stop()
    shutil.rmtree(outside)
    return Original(
        folder=folder,
        backup=backup,
        passwords=running.passwords,
        token=token,
        second_factor=second_factor,
        kept=kept,
        first_start=running.said,
    )


@contextlib.contextmanager
def commits_wait(server: Postgres) -> Iterator[None]:
    with psycopg.connect(server.url(), autocommit=True) as connection:
        connection.execute("ALTER SYSTEM SET synchronous_standby_names = absent")
        connection.execute("SELECT pg_reload_conf()")
        connection.execute("CHECKPOINT")  # sessions learn of this setting through the checkpointer
        try:
            yield
        finally:
            connection.execute("ALTER SYSTEM RESET synchronous_standby_names")
            connection.execute("SELECT pg_reload_conf()")


def send_code(user: User, path: str, code: str) -> httpx.Response:
    (token, *_) = re.findall(r'name="csrfmiddlewaretoken" value="([^"]+)"', user.client.get(path).text)
    return user.client.post(path, data={"code": code, "csrfmiddlewaretoken": token})


def empty_database(server: Postgres) -> str:
    with psycopg.connect(server.url(), autocommit=True) as connection:
        connection.execute(f"CREATE DATABASE {(name := f'own_{secrets.token_hex(4)}')} OWNER admin".encode())
    return f"--admin-url={server.url(database=name, role='admin', password='admin')}"


def is_killed(folder: Folder, *words: str, at_sync: int) -> bool:
    command = [sys.executable, "-P", str(Path(__file__).with_name("killed_at_sync.py")), str(at_sync), *words]
    plain = {name: value for name, value in os.environ.items() if not name.startswith(("FENCEWATCH_", "DJANGO_"))}
    status = subprocess.run(command, cwd=folder.path, env=plain, check=False).returncode
    assert status in (0, -signal.SIGKILL)
    return bool(status)


@pytest.mark.long
def test_a_move_to_a_server_and_back_keeps_everything_and_suspends_actions_until_resumed(
    original: Original, server: Postgres, new_folder: NewFolder
) -> None:
    moved, back, target = new_folder(), new_folder(), empty_database(server)
    assert Path(original.backup).stat().st_mode & 0o777 == 0o600
    assert is_killed(
        moved, "backup", "restore", original.backup, target, at_sync=3
    )  # the third sync follows the commit
    assert "is not finished" in moved.refusal("attach")
    on_server = dict.fromkeys((ATTACHED, "FENCEWATCH_OWNER_DATABASE_URL"), server.url(database="shop"))
    assert "is not finished" in moved.refusal("attach", **on_server)
    assert "PGPASSWORD=" in moved.run("backup", "restore", original.backup, target, PATH="")
    assert "has a schema fencewatch" in back.refusal("backup", "restore", original.backup, target)

    variables = moved.variables | OF_SERVICE | {"FENCEWATCH_ENV_FILE": "none.env"}
    assert "may not read" in moved.refusal("backup", "create", "b.zip", target)
    (password,) = re.findall(r"with the password (\S+)", moved.run("backup", "allow", "nightly", target))
    nightly = ("backup", "create", "b.zip", target.replace("admin:admin", "nightly"))
    moved.run(*nightly, PGPASSWORD=password, **variables)
    assert "is suspended" in moved.refusal(*nightly, PGPASSWORD=password)
    (trial,) = re.findall(
        r"(FENCEWATCH_.*) fencewatch attach", back.run("backup", "restore", str(moved.path / "b.zip"))
    )
    assert "has an embedded database" in back.refusal("attach", **moved.variables)
    elsewhere = {"FENCEWATCH_WEB_DATABASE_URL": server.url(database="shop")}
    assert "leads to another database" in moved.refusal("attach", **elsewhere)
    assert "leads to another database" in moved.refusal("restored", **elsewhere)
    assert "has an embedded database" in back.refusal(
        "restored", **moved.variables, FENCEWATCH_NOTICES="", FENCEWATCH_CHAT_URL=""
    )
    assert moved.ask("SELECT count(*) FROM epoch") == [(1,)]

    restored = back.variables
    back.exported = dict(word.split("=") for word in re.sub(r":\d+", f":{free_port()}", trial).split())
    running = back.attach(PGPASSWORD=server.password)
    assert all(back.variables[name] == restored[name] for name in back.exported)
    assert "missing" not in running.said
    ada, ben = (running.user(*one) for one in original.passwords.items())
    assert send_code(ben, CODE, original.second_factor.at(back.ask("SELECT now()")[0][0], counter_offset=1)).is_redirect
    assert back.ask(KEPT) == original.kept
    bearer = {"Authorization": f"Bearer {original.token}"}
    assert httpx.get(f"{running.url}/api/v1/tenants", headers=bearer, timeout=WAIT_SECONDS, trust_env=False).is_success
    page = back.page("quarantined")
    assert "fencewatch restored" in ada.text(page)
    assert ada.form(page, "reject") is None

    back.run("restored", "--reason=moved")
    back.approve("quarantined", ada, ben)
    wait_until(lambda: not back.ask("SELECT 1 FROM intent"), what="the interrupted action is settled")
    assert back.ask("SELECT outcome::text FROM audit_entry WHERE verb = 'revoke'") == [("applied",)]
    unsealed = "SELECT entry_id FROM audit_entry EXCEPT SELECT entry_id FROM audit_leaf"
    wait_until(lambda: not back.ask(unsealed), what="every entry is sealed")
    back.run("audit", "verify", "--published=seals")
    back.run("backup", "create", str(moved.path / "b.zip"))
    running.stop()
    assert "has newer data" in original.folder.refusal("backup", "create", str(moved.path / "b.zip"))


def test_an_exported_url_that_replaces_an_unreachable_url_is_announced(server: Postgres) -> None:
    lost, shop = ({"FENCEWATCH_WEB_DATABASE_URL": server.url(database=name)} for name in ("lost", "shop"))
    said: list[str] = []
    own_urls.require_same_installation(shop, shop, say=said.append)
    assert not said
    own_urls.require_same_installation(lost, shop, say=said.append)
    (line,) = said
    assert "shop" in line
    assert server.password not in line


def test_a_backup_lacks_the_password_of_the_applications_database_and_a_restore_takes_it(
    original: Original, server: Postgres, new_folder: NewFolder
) -> None:
    with zipfile.ZipFile(original.backup) as packed:
        members = {name: packed.read(name) for name in packed.namelist()}
    assert [name for name, content in members.items() if server.password.encode() in content] == []
    assert (b"STRIPE_KEY=sk_1" in members["fencewatch.env"], b"COPY" in members["database.sql"]) == (True, True)
    assert "with its password, is kept in fencewatch.env" in original.first_start

    said = (folder := new_folder()).run("backup", "restore", original.backup, PGPASSWORD=server.password)
    assert parse_url(folder.variables[ATTACHED]) == parse_url(original.folder.variables[ATTACHED])
    assert ("Restored" in said, "PGPASSWORD=" in said, server.password in said) == (True, False, False)


def test_neither_backup_nor_restore_destroys_existing_files(original: Original) -> None:
    folder, earlier = original.folder, original.folder.path / "nightly.zip"
    shutil.copy(original.backup, earlier)
    names = folder.names
    assert is_killed(folder, "backup", "create", "nightly.zip", at_sync=1)
    assert earlier.read_bytes() == Path(original.backup).read_bytes()
    simultaneous = folder.start("backup", "create", "nightly.zip")
    said = folder.run("backup", "create", "nightly.zip")
    assert "has used FENCEWATCH_AUDIT_PUBLISH" in said
    assert "Of the environment, the backup has no setting" in said
    assert simultaneous.process.wait(WAIT_SECONDS) == 0, simultaneous.said
    assert "is not a backup" in folder.refusal("backup", "create", "fencewatch.env")
    assert "has an installation already" in folder.refusal("backup", "restore", original.backup)
    assert folder.names == names


@pytest.mark.long
@pytest.mark.parametrize("is_embedded", [True, False])
def test_a_restore_that_is_killed_at_any_write_can_be_repeated(
    original: Original, server: Postgres, new_folder: NewFolder, is_embedded: bool
) -> None:
    first = new_folder()
    first.run("backup", "restore", original.backup, *([] if is_embedded else [empty_database(server)]))
    folder = new_folder()  # on the same server, this second restore needs other role names
    words = ("backup", "restore", original.backup, *([] if is_embedded else [empty_database(server)]))
    for step in itertools.count(1):
        if not is_killed(folder, *words, at_sync=step) or folder.file.exists():
            break
    assert step > 5
    assert "Epoch 2 has begun" in folder.run("restored")
    assert sorted({*folder.names} - {"fencewatch.mark"}) == first.names
    running = folder.attach(PGPASSWORD=server.password)
    running.user("ada", original.passwords["ada"])
    folder.run("audit", "verify", "--published=seals")
    folder.run("doctor")
    running.stop()


@pytest.mark.long
@pytest.mark.parametrize("commit", ["9d72c073", "035e50c7", "1da28e7c"], ids=["format 4", "format 5", "format 6"])
def test_the_folder_of_an_earlier_release_is_backed_up_and_upgraded(
    server: Postgres, new_folder: NewFolder, commit: str
) -> None:
    old, new = new_folder(), new_folder()
    release = {"PYTHONPATH": str(code_of(commit) / "deploy/package")}
    running = old.attach("--url", server.url(database="shop"), "--user=ada", **release)
    page = old.page("unknown")
    running.stop()
    old.run("backup", "create", "b.zip")
    assert "up to date" in new.run("backup", "restore", str(old.path / "b.zip"), PGPASSWORD=server.password)
    new.run("restored")
    assert "Unknown" in new.attach().user("ada", running.passwords["ada"]).text(page)


@pytest.mark.long
@pytest.mark.parametrize("commit", ["035e50c7", "1da28e7c"], ids=["format 5", "format 6"])
def test_a_backup_that_an_earlier_release_made_is_restored_with_its_password(
    server: Postgres, new_folder: NewFolder, commit: str
) -> None:
    old, new = new_folder(), new_folder()
    old.exported = {"PYTHONPATH": str(code_of(commit) / "deploy/package")}
    old.attach("--url", server.url(database="shop"), "--user=ada").stop()
    old.run("backup", "create", "b.zip")
    assert "PGPASSWORD" not in new.run("backup", "restore", str(old.path / "b.zip"))
    assert "Attached to public.work_item" in new.attach().said
