"""Other ways to an upgrade of format 1: by a DBA, beside a second database, after a failed set-up, after an adoption."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.fixtures.processes import ROOT
from tests.upgrades.format_1 import Installation, empty_installation, filled_installation
from tests.upgrades.releases import FORMATS, code_of

pytestmark = [pytest.mark.long, pytest.mark.programs]

PASSWORDS = "SELECT rolname, rolpassword FROM pg_authid WHERE rolpassword IS NOT NULL ORDER BY 1"


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Installation]:
    with filled_installation(tmp_path) as installation:
        yield installation


def test_the_old_release_works_between_the_script_of_a_dba_and_the_upgrade(shop: Installation) -> None:
    assert "may not create roles" in shop.new("setup", status=1, **shop.variables)
    passwords = shop.ask(PASSWORDS)
    with shop.connect() as dba:
        dba.execute(shop.new("setup", "--print", **shop.variables).encode())
    assert shop.ask(PASSWORDS) == passwords
    shop.require_old_release_works()
    shop.new("setup")
    shop.require_upgraded()


def test_a_second_database_of_the_server_goes_on_until_its_own_upgrade(shop: Installation) -> None:
    staging = shop.beside("staging")
    shop.set_up()
    staging.require_old_release_works()
    staging.set_up()
    staging.require_upgraded()
    shop.require_upgraded()


def test_a_new_database_on_the_server_leaves_format_1_working(shop: Installation) -> None:
    shop.ask("CREATE DATABASE fresh")
    shop.new("setup", "--print", **shop.variables)  # it writes fencewatch.env, whose passwords another database keeps
    assert "Ready." in shop.new("setup", "--admin-url", shop.server.url(database="fresh"))
    shop.require_old_release_works()


def test_an_administrator_who_is_no_superuser_keeps_no_more_rights(shop: Installation) -> None:
    shop.ask("CREATE ROLE dba LOGIN CREATEROLE PASSWORD 'dba'; ALTER DATABASE shop OWNER TO dba")
    for (role,) in shop.ask("SELECT rolname FROM pg_roles WHERE rolname ~ '^fencewatch_'"):
        shop.ask(f"GRANT {role} TO dba WITH ADMIN TRUE, INHERIT FALSE, SET FALSE")
    shop.new("setup", "--admin-url", f"postgresql://dba:dba@127.0.0.1:{shop.server.port}/shop", **shop.variables)
    assert shop.ask("SELECT pg_has_role('dba', 'fencewatch_owner', 'SET')") == [(False,)]
    assert "olga" in shop.new("member", "list")


def test_only_what_is_lost_is_replaced_and_own_settings_stay(shop: Installation) -> None:
    passwords = dict(shop.ask(PASSWORDS))
    shop.ask(
        "CREATE OR REPLACE FUNCTION fence_base() RETURNS bigint LANGUAGE sql IMMUTABLE PARALLEL SAFE RETURN 1::bigint << 40;"
        ' CREATE SCHEMA "Own, books"; GRANT USAGE ON SCHEMA "Own, books" TO fencewatch_worker;'
        ' ALTER ROLE fencewatch_worker SET search_path = "Own, books", public'
    )
    shop.set_up("--new-passwords", INTAKE_DATABASE_URL="", FENCEWATCH_INSECURE_HTTP="")
    assert {role for role, password in shop.ask(PASSWORDS) if password != passwords[role]} == {"fencewatch_intake"}
    assert shop.ask("SELECT fence_base()") == [(1 << 40,)]
    with shop.connect(user="fencewatch_worker", password=shop.password_of("WORKER_DATABASE_URL")) as worker:
        assert worker.execute("SELECT current_schemas(false)").fetchall() == [(["Own, books", "public", "fencewatch"],)]
        shop.ask("GRANT beside_fencewatch TO fencewatch_worker WITH INHERIT TRUE, SET FALSE")
        assert worker.execute("SELECT pg_try_advisory_lock(1), pg_notify('a', 'b')").fetchall() == [(True, "")]
    shop.new("setup")
    assert "INSECURE_HTTP" not in (shop.folder / "fencewatch.env").read_text()


def test_it_mends_what_the_set_up_of_format_2_left(shop: Installation) -> None:
    format_2 = str(code_of(FORMATS[2]) / "deploy/package")
    said = shop.new("setup", "--admin-url", shop.admin_url, "--new-passwords", status=1, PYTHONPATH=format_2)
    assert 'relation "tenant_key" already exists' in said
    keys = shop.ask("SELECT * FROM context_key")
    shop.set_up()
    shop.require_upgraded()
    assert shop.ask("SELECT * FROM context_key") == keys
    assert "127.0.0.1:8100" not in (shop.folder / "fencewatch.env").read_text()
    assert "olga" in shop.new("member", "list")


def test_it_goes_on_with_later_migrations(shop: Installation) -> None:
    later_release = (
        "from fencewatch.workitems import settings; from fencewatch.workitems.management.command_line import main;"
        " settings.MIGRATION_MODULES = {'workitems': 'tests.upgrades.migrations'}; main()"
    )
    shop.python("-c", later_release, "setup", "--admin-url", shop.admin_url, PYTHONPATH=str(ROOT), **shop.variables)
    assert shop.ask("SELECT bool_and(lane IS NOT DISTINCT FROM fence % 7 + length(operation_id)) FROM work_item") == [
        (True,)
    ]
    assert shop.ask("SELECT indisvalid FROM pg_index WHERE indexrelid = 'work_item_lane'::regclass") == [(True,)]


def test_a_database_of_a_commit_between_the_formats_is_refused(tmp_path: Path) -> None:
    between = str(code_of("a1530edf") / "deploy/package")  # the last one with other tables than format 2
    with empty_installation(tmp_path) as shop:
        shop.new("setup", "--admin-url", shop.admin_url, PYTHONPATH=between)
        before = shop.everything()
        for command in (["setup", "--admin-url", shop.admin_url], ["migrate"]):
            assert "unknown format: format 2 also has the columns" in shop.new(*command, status=1)
        assert shop.everything() == before


TABLE = """
CREATE ROLE app LOGIN PASSWORD 'app';
CREATE TABLE public.work_item (
    tenant_id text NOT NULL, operation_id text NOT NULL, payload_hash bytea NOT NULL, payload_ref text NOT NULL,
    state text NOT NULL DEFAULT 'queued', fence bigint NOT NULL DEFAULT 0, lease_owner text, lease_expires_at timestamptz,
    attempts int NOT NULL DEFAULT 0, max_attempts int NOT NULL DEFAULT 9, outcome_code text,
    updated_at timestamptz NOT NULL DEFAULT now(), remark text CHECK (remark <> ''), PRIMARY KEY (tenant_id, operation_id));
CREATE INDEX by_remark ON public.work_item (remark);
CREATE VIEW public.open_work AS SELECT operation_id, remark FROM public.work_item WHERE state = 'queued';
CREATE TABLE public.receipt (tenant_id text, operation_id text, FOREIGN KEY (tenant_id, operation_id) REFERENCES work_item);
INSERT INTO public.work_item (tenant_id, operation_id, payload_hash, payload_ref, state, fence, attempts, remark)
VALUES ('north', 'open', 'hash', 'ref', 'queued', 0, 0, 'urgent'), ('north', 'doubt', 'hash', 'ref', 'unknown', 1, 1, NULL)
"""


def test_an_adopted_table_keeps_what_its_users_made_while_their_session_stays(tmp_path: Path) -> None:
    with empty_installation(tmp_path) as shop:
        shop.ask(TABLE)
        shop.old("manage.py", "roles", "--execute")
        with shop.connect() as dba:
            dba.execute(shop.old("manage.py", "adopt", "--script", "--worker", "app").encode())
        shop.old("manage.py", "adopt", "--worker", "app")
        shop.ask("CREATE ROLE reporter LOGIN PASSWORD 'reporter' BYPASSRLS; GRANT SELECT ON audit_entry TO reporter")
        insert = (
            "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref) VALUES ('north', %s, 'h', 'r')"
        )
        with shop.connect(user="app", password="app") as app:
            app.execute(insert, ["before"], prepare=True)
            shop.set_up()
            app.execute(insert, ["after"], prepare=True)
            assert app.execute("SELECT max(remark), count(*) FROM public.work_item").fetchall() == [("urgent", 4)]
        with shop.connect(user="reporter", password="reporter") as reporter:
            assert reporter.execute("SELECT said_by FROM audit_entry").fetchall()
        assert shop.ask("SELECT * FROM open_work WHERE remark IS NOT NULL") == [("open", "urgent")]
        assert shop.ask("SELECT effect_system FROM work_item WHERE operation_id = 'doubt'") == [("?",)]
        key = "SELECT confrelid = 'fencewatch.work_item'::regclass FROM pg_constraint WHERE conrelid = 'receipt'::regclass"
        assert shop.ask(key) == [(True,)]
        differences = {line.partition(":")[0] for line in shop.new("drift", status=1).splitlines()}
        assert differences == {"rights of reporter on audit_entry", "CommandError"}
        own = "SELECT count(*) FROM pg_class WHERE relname IN ('by_remark', 'open_work')"
        assert shop.ask(
            f"{own} UNION ALL SELECT count(*) FROM pg_constraint WHERE conname = 'work_item_remark_check'"
        ) == [(2,), (1,)]
        assert "2 rows converted" in shop.new("adopt", "--report")
