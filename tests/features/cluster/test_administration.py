"""Commands and presses find the right database by themselves, and name one that is missing."""

import json
from typing import Any

import pytest
from django.contrib.auth import authenticate
from django.contrib.auth.hashers import Argon2PasswordHasher, make_password
from django.test import override_settings

from fencewatch.dashboard.people import tokens
from fencewatch.dashboard.people.host_sign_in import HostAccounts
from fencewatch.dashboard.people.sign_in import RetryLater
from fencewatch.workitems.db.guards.host_user_grants import grant_statements
from fencewatch.workitems.db.tenancy import add_membership, remove_membership
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.features.readiness.doctor.sharding import check_all_shards
from fencewatch.workitems.states import State
from tests.factories.items import JOB_TYPE, add_job_type, make_item
from tests.factories.page_forms import form_on, text
from tests.factories.people import PASSWORD, add_person, signed_in
from tests.features.cluster.comparing import holds, in_each, run
from tests.fixtures.processes import StartProcess, wait_until
from tests.fixtures.several import Three


def test_commands_for_tenants_and_people_go_to_the_right_database(three: Three) -> None:
    add_job_type()
    add_person("ada")
    assert run("tenant add tenant-far --label Far --to east").startswith("added")
    assert "already exists" in run("tenant add tenant-far --to west")
    assert "There are: main, east, west" in run("tenant add other --to north")
    run("tenant rotate-key tenant-far --reason due")
    assert "key 1, 2  in east  Far" in run("tenant list")
    assert in_each(three, "SELECT count(*) FROM tenant_key WHERE tenant_id = 'tenant-far'") == [[0], [2], [0]]

    for tenant in ("tenant-north", "tenant-far", "tenant-far"):
        run(f"producer add --tenant {tenant} --job-type {JOB_TYPE} --label shop --days 1")
    assert [one["database"] for one in json.loads(run("producer list --json"))] == ["main", "east", "east"]
    assert "main and east have a producer with this number" in run("producer revoke 1")
    run("producer revoke 2")
    assert in_each(three, "SELECT token_id FROM producer_token WHERE revoked_at IS NOT NULL") == [[], [2], []]

    with three.away("east"):
        with shards.on_shard("west"):
            assert "has not reached east yet" in run("member add ada viewer --tenant tenant-far")
        assert "key ?  in east  Far" in run("tenant list")
        for line in (
            "tenant add other --to east",
            "tenant rotate-key tenant-far --reason due",
            "producer list",
            "migrate",
        ):
            assert "The database east does not answer" in run(line).partition("ERROR")[2]
    assert in_each(three, "SELECT role FROM membership") == [["viewer"], [], ["viewer"]]
    assert "ERROR The database east differs" in run("database list")
    run("database sync")
    assert run("database list").count("  ok\n") == 3


def test_a_database_that_is_not_free_is_refused_and_doctor_names_a_wrong_one(
    three: Three, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in three.environment.items():
        monkeypatch.setenv(name, value)
    east, west = three.superusers["east"], three.superusers["west"]
    three.add_tenant("tenant-far", label="Far", to="west")
    assert "east is at 127.0.0.1" in run("database add east --at other:5432/name")
    east.execute("UPDATE this_database SET name = 'main'")
    assert "this is the database main" in run("database add east")
    west.execute("DELETE FROM parcel_key; UPDATE this_database SET name = 'main'")
    assert "tenants or users of its own" in run("database add west")
    west.execute("DELETE FROM tenant_key; DELETE FROM tenant; DROP POLICY owner_take ON personal_token")
    assert "Restore the backup of west" in run("database add west")

    add_person("ada")
    assert metadata_sync.sync() == {"east": "misnamed", "west": "not_added"}
    assert in_each(three, "SELECT username FROM auth_user") == [["ada"], [], []]
    wrong = [f"{about}: {finding.says}" for about, finding in check_all_shards() if finding.mark == "WRONG"]
    assert wrong[0].startswith("databases: The database east has another name")
    assert [line[:11] for line in wrong if ", rules" in line] == ["west, rules"]


def test_the_commands_of_a_person_find_items_in_every_database(three: Three, monkeypatch: pytest.MonkeyPatch) -> None:
    add_job_type(settle_seconds=0)
    add_job_type("test.letter", target="D", max_attempts=1, settle_seconds=0, second_person=["verdict"])
    ada = add_person("ada", None)
    add_membership(user_id=ada.pk, tenant_id=None, role="auditor")
    monkeypatch.setenv("FENCEWATCH_TOKEN", tokens.make(user=ada, label="", days=1))
    three.add_tenant("tenant-far", label="Far", to="east")
    with shards.on_shard("east"):
        far = make_item(State.UNKNOWN, "tenant-far")
    batch = json.loads(run("batch new reconcile --state unknown --json"))["batch"]
    assert json.loads(run(f"batch show {batch} --json"))["items"] == 1

    near = make_item(State.UNKNOWN, "tenant-north")
    for line in ("batch new reconcile --state unknown", f"report statement.csv --job-type {JOB_TYPE}"):
        assert "such items are in main and east" in run(line)
    first = json.loads(run("work list --limit 1 --json"))
    second = json.loads(run(f"work list --limit 1 --json --cursor={first['next']}"))
    assert [item["digest"] for item in first["items"] + second["items"]] == [near.op_digest.hex(), far.op_digest.hex()]

    erasure = run("erase preview Far --everything").split("erase start ")[1].split()[0]
    run(f"erase cancel {erasure}")
    assert in_each(three, "SELECT stage FROM erasure") == [[], ["cancelled"], []]

    with shards.on_shard("east"):
        letter = make_item(State.UNKNOWN, "tenant-far", "op-2", job_type="test.letter")
    seen = f"{letter.op_digest.hex()} --fence {letter.fence} --reason doubt"
    assert "Applied" in run(f"work verdict {seen} --verdict happened --evidence statement --request")
    (asked,) = json.loads(run("work requests --json"))["requests"]
    assert run(f"work withdraw {asked['request']} --reason mistake").startswith("Applied")
    with three.away("main"):
        assert run(f"work reconcile {far.op_digest.hex()} --fence {far.fence} --reason doubt").startswith("Applied")
        assert "2 of 2\nERROR This list is not complete. The database main" in run("work list")
        assert "ERROR It may be in a database that is missing" in run(f"work show {near.op_digest.hex()}")

    remove_membership(user_id=ada.pk, tenant_id=None, role="operator")
    with shards.on_shard("east"):
        assert "no longer valid" in run("work list")


def test_an_action_on_a_job_type_applies_on_every_shard(three: Three) -> None:
    add_job_type(target="E", side_effect="reversible")
    paths = [json.dumps({"name": JOB_TYPE, "target": target}) for target in "FE"]
    three.superusers["main"].execute("INSERT INTO replaced_task VALUES (%s, 'task', %s, %s)", [JOB_TYPE, *paths])
    ada = add_person("ada", None)
    metadata_sync.sync()
    client = signed_in(ada)

    def press(page: str, verb: str, **given: Any) -> str:
        shown = client.get(page, {"type": JOB_TYPE} if "job-types" in page else {}).text.partition(
            f'id="t-{JOB_TYPE}"'
        )[2]
        form = {**(form_on(shown, verb) or {}), "reason": "pays twice", **given}
        return text(client.post(f"{page}{verb}/", form, follow=True))

    targets = f"SELECT target FROM job_type WHERE name = '{JOB_TYPE}'"
    with three.away("main"):
        assert "This has not reached main yet" in press("/in/east/job-types/", "hold", hours=1)
        assert "Nothing was done" in press("/in/east/cut-over/", "back")
    assert holds(three) == ["", "pays twice", "pays twice"]
    assert in_each(three, targets) == [["E"]] * 3
    assert "has not reached" not in press("/in/east/cut-over/", "back")
    assert in_each(three, targets) == [["F"]] * 3
    press("/in/west/job-types/", "release-hold")
    assert holds(three) == [""] * 3


def test_a_password_with_an_older_hash_works_in_every_database(three: Three, monkeypatch: pytest.MonkeyPatch) -> None:
    ada = add_person("ada")
    metadata_sync.sync()
    monkeypatch.setattr(Argon2PasswordHasher, "time_cost", 2)
    with shards.on_shard("east"):
        assert authenticate(username="ada", password="wrong") is None
        assert authenticate(username="ada", password=PASSWORD) == ada


def test_people_of_a_project_are_followed_from_every_database(three: Three) -> None:
    main, columns = three.superusers["main"], ["id", "name", "password"]
    main.execute("CREATE TABLE public.staff (id int, name text, password text)")
    main.execute("INSERT INTO staff VALUES (7, 'ada', %s)", [make_password(PASSWORD)])
    main.execute(grant_statements("public.staff", columns).encode())
    hashers = ["django.contrib.auth.hashers.Argon2PasswordHasher"]
    with override_settings(PEOPLE_TABLE="public.staff", PEOPLE_COLUMNS=columns, PASSWORD_HASHERS=hashers):
        with shards.on_shard("east"):
            ada = HostAccounts().authenticate(None, "ada", PASSWORD)
        with three.away("main"), shards.on_shard("east"):
            assert HostAccounts().get_user(ada.pk) == ada
            with pytest.raises(RetryLater, match="does not answer"):
                HostAccounts().authenticate(None, "ada", PASSWORD)
        main.execute("DELETE FROM staff")
        with shards.on_shard("east"):
            assert HostAccounts().get_user(ada.pk) is None
    assert in_each(three, "SELECT is_active FROM auth_user") == [[False]] * 3


def test_doctor_notices_a_host_that_knows_only_main(superuser: Any) -> None:
    superuser.execute("INSERT INTO tenant (tenant_id, tenant_digest, lives_in) VALUES ('far', 'digest', 'east')")
    assert dict(check_all_shards())["databases"].says.startswith("tenants live in east.")


def test_a_worker_of_one_database_registers_its_jobs_in_all_and_carries_what_changes_later(
    three: Three, start_process: StartProcess
) -> None:
    variables = three.environment | {"FENCEWATCH_IN": "east", "FENCEWATCH_JOB_MODULES": "tests.factories.notes"}
    worker, _ = start_process("manage.py", "worker", **variables)
    jobs = "SELECT name FROM job_type WHERE name <> 'legacy'"
    wait_until(lambda: all(in_each(three, jobs)), what="all know the jobs", process=worker)
    add_person("ada")
    wait_until(lambda: all(in_each(three, "SELECT id FROM auth_user")), what="all know Ada", process=worker)
