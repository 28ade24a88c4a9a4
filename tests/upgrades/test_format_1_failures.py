"""An upgrade of format 1 that is refused or killed changes nothing, and can be repeated."""

import signal
from collections.abc import Iterator

import psycopg
import pytest

from tests.fixtures.processes import wait_until
from tests.upgrades.format_1 import Installation, filled_installation

pytestmark = [pytest.mark.long, pytest.mark.programs, pytest.mark.xdist_group("format 1 failures")]


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Installation]:
    with filled_installation(tmp_path_factory.mktemp("format_1")) as installation:
        yield installation


def refusal(shop: Installation, *options: str, **variables: str) -> str:
    before = shop.everything()
    said = shop.set_up(*options, status=1, **variables)
    assert shop.everything() == before
    assert "Traceback" not in said
    return said


def test_it_names_the_sessions_of_the_old_processes(shop: Installation) -> None:
    with (
        psycopg.connect(shop.variables["DATABASE_URL"]) as pages,
        shop.connect(user="exporter", password="exporter", application_name="fencewatch worker") as worker,
        shop.connect(user="exporter", password="exporter") as foreign,
    ):
        said = refusal(shop)
        assert f"fencewatch_web: pid {pages.info.backend_pid}\n" in said
        assert f"exporter, fencewatch worker: pid {worker.info.backend_pid}\n" in said
        assert f"pid {foreign.info.backend_pid}\n" not in said


def test_it_gives_way_to_a_long_transaction(shop: Installation) -> None:
    with shop.connect() as dump, dump.transaction():
        dump.execute("SELECT FROM payload")
        assert "a long transaction" in refusal(shop)


def test_it_names_the_variables_that_it_lacks(shop: Installation) -> None:
    wrong = shop.variables["WORKER_DATABASE_URL"].replace("@", "0@")
    said = refusal(shop, KEEPER_DATABASE_URL="", FENCEWATCH_SECRET_KEY="", WORKER_DATABASE_URL=wrong)
    assert "(format 1: KEEPER_DATABASE_URL) is not set" in said
    assert "(format 1: WORKER_DATABASE_URL) does not sign in" in said
    assert "FENCEWATCH_SECRET_KEY is not set" in said
    assert "--new-passwords" in said
    assert "is not the key of this database" in refusal(shop, FENCEWATCH_CONTEXT_KEY="00" * 32)


@pytest.mark.parametrize("command", ["migrate", "adopt --worker exporter"])
def test_other_commands_name_the_format_and_the_next_step(shop: Installation, command: str) -> None:
    before = shop.everything()
    said = shop.new(*command.split(), status=1, FENCEWATCH_OWNER_DATABASE_URL=shop.variables["OWNER_DATABASE_URL"])
    assert "has format 1, which only `fencewatch setup` upgrades" in said
    assert shop.everything() == before


def test_a_script_that_was_printed_without_a_look_at_the_database_changes_nothing(shop: Installation) -> None:
    before = shop.everything()
    script = shop.new("setup", "--print", "--admin-url", f"postgresql://nobody@127.0.0.1:{shop.server.port}/shop")
    (shop.folder / "fencewatch.env").unlink()
    with shop.connect() as dba, pytest.raises(psycopg.errors.RaiseException, match="has format 1"):
        dba.execute(script.encode())
    assert shop.everything() == before


# What a user did, how that is undone, and what the refusal says.
OBSTACLES = {
    "fewer migrations": (
        "UPDATE django_migrations SET app = 'auth' WHERE name = '0013_messages'",
        "UPDATE django_migrations SET app = 'workitems' WHERE name = '0013_messages'",
        ["unknown format: format 1 also has the migrations 0013_messages"],
    ),
    "things that would be lost": (
        (
            "CREATE FUNCTION fencewatch.mine() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';"
            " CREATE TRIGGER mine BEFORE INSERT ON work_item FOR EACH ROW EXECUTE FUNCTION fencewatch.mine();"
            " CREATE ROLE reporter; CREATE POLICY mine ON audit_entry TO reporter USING (true);"
            " GRANT SELECT ON work_event TO reporter; GRANT EXECUTE ON FUNCTION fencewatch.enqueue TO reporter;"
            " CREATE VIEW public.synced AS SELECT synced_at FROM job_type; CREATE INDEX by_verb ON work_event (verb);"
            " ALTER TABLE work_event ADD mine text; INSERT INTO django_migrations VALUES (0, 'billing', '0001', now())"
        ),
        (
            "DROP FUNCTION fencewatch.mine CASCADE; DROP OWNED BY reporter; DROP ROLE reporter; DROP VIEW synced;"
            " DROP INDEX by_verb; ALTER TABLE work_event DROP mine; DELETE FROM django_migrations WHERE id = 0"
        ),
        [
            *("function fencewatch.mine()", "trigger mine on public.work_item", "policy mine on public.audit_entry"),
            *(
                "reporter would lose its rights on work_event",
                "reporter would lose its right to call fencewatch.enqueue",
            ),
            *("view public.synced depends on job_type.synced_at", "index public.by_verb depends on work_event"),
            *("column work_event.mine", "app billing"),
        ],
    ),
    "a view on a function": (
        "CREATE VIEW public.mine AS SELECT fencewatch.timeline()",
        "DROP VIEW public.mine",
        ["view public.mine depends on function fencewatch.timeline()"],
    ),
    "a column whose name is taken": (
        "ALTER TABLE work_item ADD closed date",
        "ALTER TABLE work_item DROP closed",
        ['column "closed" of relation "work_item" already exists'],
    ),
    "an unfinished adoption": (
        "INSERT INTO adoption (most_attempts, workers) VALUES (5, '{}')",
        "DELETE FROM adoption",
        ["adoption is not finished"],
    ),
}


@pytest.mark.parametrize("obstacle", OBSTACLES)
def test_it_names_what_is_in_its_way(shop: Installation, obstacle: str) -> None:
    made, undone, causes = OBSTACLES[obstacle]
    shop.ask(made)
    try:
        said = refusal(shop)
    finally:
        shop.ask(undone)
    assert [cause for cause in causes if cause not in said] == [], said


# Something that is among the statements of each phase.
PHASES = {
    "roles": "GRANT USAGE, CREATE ON SCHEMA public",
    "old rules": "DROP TABLE IF EXISTS",
    "history": "ALTER TABLE audit_entry RENAME",
    "new rules": "CREATE POLICY owner_all ON work_item",
    "end": "ENABLE ALWAYS TRIGGER enter_administration$",
}
PAUSE = """
CREATE FUNCTION public.pause() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
    IF current_query() ~ {statement} THEN PERFORM pg_advisory_xact_lock(50); END IF;
END $$;
CREATE EVENT TRIGGER pause ON ddl_command_end EXECUTE FUNCTION public.pause()
"""


@pytest.mark.parametrize("phase", PHASES)
def test_after_a_kill_the_old_release_works(shop: Installation, phase: str) -> None:
    waits = "SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"
    with shop.connect() as holder:
        holder.execute(psycopg.sql.SQL(PAUSE).format(statement=PHASES[phase]))
        holder.execute("SELECT pg_advisory_lock(50)")
        try:
            before = shop.everything()
            with shop.started("setup", "--admin-url", shop.admin_url, **shop.variables) as upgrade:
                wait_until(
                    lambda: holder.execute(waits).fetchall(), what=f"it reaches the phase {phase}", process=upgrade
                )
                upgrade.send_signal(signal.SIGKILL)
            assert shop.everything() == before  # this waits until the server has noticed the kill
        finally:
            holder.execute("SELECT pg_advisory_unlock_all(); DROP FUNCTION public.pause CASCADE")
    shop.require_old_release_works()


def test_after_all_this_it_succeeds(shop: Installation) -> None:
    shop.require_old_release_works()
    shop.set_up()
    shop.require_upgraded()
