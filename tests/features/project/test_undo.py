"""`fencewatch setup --undo`, on a hosted server."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import psycopg
import pytest
from django.core.management import call_command
from django.db.migrations.exceptions import IrreversibleError

from fencewatch.workitems.db.guards import install
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.project import urls
from fencewatch.workitems.features.project.removal import Removal
from tests.features.project.deployments import PEOPLE, deployed, project, reach, run_apart, secrets_of, share_roles
from tests.features.project.hosting import Service, enqueue
from tests.features.project.shop import Shop

pytestmark = pytest.mark.programs

PRIVILEGES = """
SELECT what, a.grantee::regrole::text, a.privilege_type
  FROM (SELECT datname::text, coalesce(datacl, acldefault('d', datdba)) FROM pg_database WHERE datname = current_database()
        UNION ALL SELECT nspname, coalesce(nspacl, acldefault('n', nspowner)) FROM pg_namespace
        UNION ALL SELECT relname, coalesce(relacl, acldefault(CASE relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", relowner))
                    FROM pg_class
        UNION ALL SELECT attname, attacl FROM pg_attribute
        UNION ALL SELECT oid::regprocedure::text, coalesce(proacl, acldefault('f', proowner)) FROM pg_proc
        UNION ALL SELECT lanname, coalesce(lanacl, acldefault('l', lanowner)) FROM pg_language
        UNION ALL SELECT 'default', defaclacl FROM pg_default_acl) o (what, acl), aclexplode(acl) a
UNION ALL SELECT 'member', member::regrole::text, roleid::regrole::text FROM pg_auth_members
UNION ALL SELECT 'role', rolname, '' FROM pg_roles
UNION ALL SELECT 'setting', setrole::regrole::text, setconfig::text FROM pg_db_role_setting
UNION ALL SELECT 'policy', polname, polroles::text FROM pg_policy
"""
CANCEL = "from billing.jobs import count; count.cancel(key='one')"


def privileges(server: Service) -> set[Any]:
    return set(server.ask(PRIVILEGES))


def undo(shop: Shop, *flags: str, answer: str = "yes\n", status: int = 0, administrator: str = "dba") -> str:
    assert isinstance(shop.server, Service)
    command = (
        "fencewatch",
        "setup",
        "--admin-url",
        shop.server.address(administrator, shop.environment["SHOP_DATABASE"]),
        "--undo",
        *flags,
    )
    return "".join(run_apart(shop, *command, answer=answer, status=status))


def refuse_under_a_hold(server: Service, administrator: str, file: Path) -> None:
    """Check that a legal hold stops the removal, even if it is placed while the command asks. Then end the hold."""

    def hold_and_agree() -> bool:
        server.ask(
            "INSERT INTO fencewatch.legal_hold (tenant_digest, placed_by, why)"
            " SELECT tenant_digest, 1, '' FROM fencewatch.tenant"
        )
        return True

    removal = Removal(
        at=urls.parts(server.address(administrator)), file=file, has_shards=False, project_role=None, say=print
    )
    for answer in (hold_and_agree, lambda: False):
        with pytest.raises(FencewatchError, match=r"in force \(1\), on everything of .* after three days"):
            removal.run(is_confirmed=answer)
    assert not file.exists()
    server.ask("UPDATE fencewatch.legal_hold SET lifted_at = now(), lifted_by = 1")


@pytest.mark.usefixtures("database")
def test_migrating_to_zero_removes_nothing() -> None:
    with pytest.raises(IrreversibleError):
        call_command("migrate", "workitems", "zero", verbosity=0)
    assert not install.pending_migrations(using="owner")


@pytest.mark.parametrize("administrator", ["dba", pytest.param("postgres", marks=pytest.mark.long)])
def test_the_undo_leaves_the_server_as_it_was_and_its_backup_restores(
    hosted: Service, tmp_path: Path, administrator: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop, admin = project(hosted, tmp_path, "shop"), ("--admin-url", hosted.address(administrator))
    before, own_rows = privileges(hosted), hosted.contents()
    shop = deployed(shop, *admin, "--tables", "yes", *PEOPLE)
    enqueue(shop, "one")
    assert "Work is still open: 1 queued" in undo(shop, status=1, administrator=administrator)
    shop.run("python", "manage.py", "shell", "-c", CANCEL)
    monkeypatch.setenv("PATH", str(hosted.programs), prepend=":")
    refuse_under_a_hold(hosted, administrator, tmp_path / "held.dump")
    rows = hosted.contents()
    assert rows["fencewatch.work_item"]
    assert rows["fencewatch.audit_entry"]

    assert "Removed." in undo(shop, administrator=administrator)
    assert privileges(hosted) == before
    assert hosted.contents() == own_rows
    shop.run("pg_dump", hosted.address("shop"), "--file", tmp_path / "own.sql")

    dump = shop.folder / "fencewatch-removed.dump"
    assert dump.stat().st_mode & 0o777 == 0o600
    shop.run("fencewatch", "backup", "restore", dump, "--admin-url", hosted.address(administrator))
    assert hosted.contents() == rows
    shop.run("fencewatch", "setup", *admin)
    assert "no differences" in shop.run("fencewatch", "drift")
    assert hosted.ask("SELECT pg_has_role('shop', 'fencewatch_producer', 'USAGE')") == [(True,)]
    assert hosted.ask("SELECT has_column_privilege('fencewatch_accounts', 'accounts_user', 'email', 'SELECT')") == [
        (True,)
    ]


@pytest.mark.long
def test_a_dry_run_a_no_and_each_refusal_change_nothing(hosted: Service, tmp_path: Path) -> None:
    shop = project(hosted, tmp_path, "shop")
    assert "has no tables of Fencewatch" in undo(shop, status=1)
    shop = deployed(shop, "--admin-url", hosted.address("dba"))
    hosted.ask("CREATE ROLE other LOGIN CREATEROLE PASSWORD 'secret'")
    broken = tmp_path / "broken/pg_dump"
    broken.parent.mkdir()
    broken.write_text("#!/bin/sh\necho 'server version mismatch' >&2; exit 1\n")
    broken.chmod(0o755)
    before = privileges(hosted), hosted.contents(), sorted(shop.folder.iterdir())

    def with_variables(**more: str) -> Shop:
        return replace(shop, environment=shop.environment | more)

    assert "gives back to PUBLIC" in undo(shop, "--dry-run")
    assert "nothing was changed" in undo(shop, answer="n\n", status=1)
    assert "no answer" in undo(shop, answer="", status=1)
    assert "has no control over" in undo(shop, status=1, administrator="other")
    assert "manage.py exists" in undo(shop, "manage.py", status=1)
    assert "cannot be saved in" in undo(shop, "missing/backup.dump", status=1)
    assert "version mismatch" in undo(with_variables(PATH=f"{broken.parent}:{shop.environment['PATH']}"), status=1)
    broken.write_text("#!/bin/sh\nkill -TERM $PPID; exec sleep 60\n")
    assert "Stopped." in undo(with_variables(PATH=f"{broken.parent}:{shop.environment['PATH']}"), status=1)
    assert "names the database template1" in undo(shop, "--admin-url", hosted.address("dba", "template1"), status=1)
    assert "several databases" in undo(with_variables(FENCEWATCH_OTHER_DATABASES="east=127.0.0.1:1/east"), status=1)
    assert "names another database" in undo(with_variables(SHOP_DATABASE="postgres"), status=1)
    with psycopg.connect(secrets_of(shop)["FENCEWATCH_WORKER_DATABASE_URL"]):
        assert "connected as fencewatch_worker" in undo(shop, status=1)
    hosted.ask("CREATE VIEW report AS SELECT state FROM fencewatch.work_item")
    assert "view public.report would be dropped" in undo(shop, status=1)
    hosted.ask("DROP VIEW report")
    assert (privileges(hosted), hosted.contents(), sorted(shop.folder.iterdir())) == before


@pytest.mark.long
def test_the_undo_of_one_installation_leaves_the_other_alone(hosted: Service, tmp_path: Path) -> None:
    admin = ("--admin-url", hosted.address("dba"))
    production, staging = project(hosted, tmp_path, "shop"), project(hosted, tmp_path, "staging")
    production.run("fencewatch", "setup", *admin, *PEOPLE)
    before = privileges(hosted)
    staging.run("fencewatch", "setup", *admin, *PEOPLE)
    undo(staging)
    assert privileges(hosted) == before

    staging = share_roles(production, staging)
    assert "keeps these roles, which shop uses" in undo(staging, "second.dump")
    assert privileges(hosted) == before
    assert "no differences" in production.run("fencewatch", "drift")


@pytest.mark.long
def test_a_backup_whose_role_names_were_given_away_is_taken_back(hosted: Service, tmp_path: Path) -> None:
    admin = ("--admin-url", hosted.address("dba"))
    shop, later = project(hosted, tmp_path, "shop"), project(hosted, tmp_path, "staging")
    shop.run("fencewatch", "setup", *admin)
    undo(shop)
    later.run("fencewatch", "setup", *admin)
    assert "roles of another installation" in shop.run(
        "fencewatch", "backup", "restore", "fencewatch-removed.dump", *admin
    )
    shop.run("fencewatch", "setup", *admin, "--new-passwords")
    assert "work_item" in reach(shop, "shop")
    assert reach(later, "shop") == reach(shop, "staging") == set()
