"""Set-up for a deployment that has variables and no lasting disk."""

import re
from dataclasses import replace
from pathlib import Path

import pytest

from fencewatch.workitems.features.setup.setup_steps import SetupSteps
from tests.features.project.deployments import ADA, PEOPLE, deployed, project, run_apart, secrets_of
from tests.features.project.hosting import Service, enqueue

ROLES_OF_USERS = "SELECT count(*) FROM fencewatch.membership"
PASSWORDS = "SELECT rolpassword FROM pg_authid WHERE rolname ~ '^fencewatch_' AND rolcanlogin ORDER BY rolname"


@pytest.mark.programs
@pytest.mark.parametrize("first", ["setup", pytest.param("migrate", marks=pytest.mark.long)])
def test_on_an_empty_database_either_order_works(hosted: Service, tmp_path: Path, first: str) -> None:
    shop = project(hosted, tmp_path, "shop", migrates=False)
    with (shop.folder / "shop/settings.py").open("a") as settings:
        settings.write('INSTALLED_APPS += ["fencewatch"]\n')
    files = sorted(shop.folder.iterdir())
    if first == "migrate":
        shop.run("python", "manage.py", "migrate")
    printed, said = run_apart(shop, "fencewatch", "setup", "--print-env", "--admin-url", hosted.address("dba"), *PEOPLE)
    assert "fencewatch setup --person ada@shop.example" in said
    assert all(re.fullmatch(r"FENCEWATCH_\w+=[^\s'\"]+", line) for line in printed.splitlines())
    assert not re.search("INSECURE_HTTP|_BIND|FENCEWATCH_URL|FENCEWATCH_PROJECT", printed)
    shop = replace(shop, environment=shop.environment | dict(line.split("=", 1) for line in printed.splitlines()))
    shop.run("python", "manage.py", "migrate")
    hosted.ask(ADA, role="shop")
    assert hosted.ask(ROLES_OF_USERS) == [(0,)]  # a name alone gives nobody a role

    shop.run("fencewatch", "member", "add", "ada@shop.example", "viewer", "--all-tenants")
    shop.run("fencewatch", "member", "remove", "ada@shop.example", "viewer", "--all-tenants")
    printed, said = run_apart(shop, "fencewatch", "setup", "--person", "ada@shop.example")
    assert "FENCEWATCH_" not in printed + said
    assert hosted.ask(ROLES_OF_USERS) == [(4,)]
    enqueue(shop, "one")
    assert [file for file in sorted(shop.folder.iterdir()) if file.suffix != ".mark"] == files


@pytest.mark.programs
@pytest.mark.long
def test_variables_are_kept_and_the_file_of_a_laptop_is_left_alone(hosted: Service, tmp_path: Path) -> None:
    shop = project(hosted, tmp_path, "shop")
    file = shop.folder / "fencewatch.env"
    laptop = "FENCEWATCH_OWNER_DATABASE_URL=postgresql://fencewatch_migrator:laptop@127.0.0.1:1/shop\n"
    file.write_text(laptop)
    file.chmod(0o600)
    shop = deployed(shop, "--admin-url", f"{hosted.address('dba')}?sslmode=disable&sslsni=0")
    assert secrets_of(shop)["FENCEWATCH_WEB_DATABASE_URL"].endswith("/shop?sslmode=disable&sslsni=0")
    assert file.read_text() == laptop
    file.unlink()
    assert "laptop" not in str(secrets_of(shop))
    assert deployed(shop).environment == shop.environment

    printed, _ = run_apart(shop, "fencewatch", "setup", *PEOPLE)
    assert re.findall(r"^(FENCEWATCH_\w+)=", printed, re.MULTILINE) == [
        f"FENCEWATCH_PEOPLE_{name}" for name in ("TABLE", "COLUMNS", "HASHERS")
    ]
    said = shop.run("fencewatch", "setup", "--person", "ben", status=1, FENCEWATCH_WEB_DATABASE_URL="")
    assert "the environment lacks FENCEWATCH_WEB_DATABASE_URL" in said
    assert not file.exists()


@pytest.mark.programs
@pytest.mark.long
def test_an_admin_url_of_staging_neither_prints_nor_replaces_productions_secrets(
    hosted: Service, tmp_path: Path
) -> None:
    bare = project(hosted, tmp_path, "shop")
    shop = deployed(bare, "--admin-url", hosted.address("dba"))
    before = hosted.ask(PASSWORDS)
    command = ("fencewatch", "setup", "--admin-url", hosted.address("dba", "staging"))
    for shell, flags in (
        (shop, ["--print-env"]),
        (bare, ["--print-env", "--new-passwords"]),
        (bare, ["--new-passwords"]),
    ):
        printed, said = run_apart(shell, *command, *flags, status=1)
        assert "--admin-url names the database staging, but shop.settings uses shop." in said
        assert "FENCEWATCH_" not in printed
    assert "note: --admin-url names the database staging" in shop.run(*command)
    assert hosted.ask(PASSWORDS) == before


@pytest.mark.programs
@pytest.mark.long
def test_new_passwords_are_printed_where_the_environment_has_the_keys(hosted: Service, tmp_path: Path) -> None:
    admin = ("--admin-url", hosted.address("dba"))
    shop = deployed(project(hosted, tmp_path, "shop"), *admin)
    before, command = hosted.ask(PASSWORDS), ("fencewatch", "setup", "--new-passwords", *admin)
    padded = {name: f"{value}\r" for name, value in secrets_of(shop).items()}
    assert "No password changes" in shop.run(*command, **padded)
    assert hosted.ask(PASSWORDS) == before

    lost = [name for name in secrets_of(shop) if name.endswith(("_URL", "_CONTEXT_KEY"))]
    printed = shop.run(*command, **dict.fromkeys(lost, ""))
    assert sorted(re.findall(r"^(FENCEWATCH_\w+)=", printed, re.MULTILINE)) == sorted(lost)
    assert not {*hosted.ask(PASSWORDS)} & {*before}
    assert not (shop.folder / "fencewatch.env").exists()


def test_secrets_are_kept_out_of_every_image_that_could_hold_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    root = tmp_path / "repository"
    for folder in (".git", "src/shop"):
        (root / folder).mkdir(parents=True)
    for file in (tmp_path / "Dockerfile", root / "Dockerfile"):
        file.touch()
    (root / ".containerignore").write_bytes(b"# fencewatch.env is elsewhere\r\n*.pyc")
    monkeypatch.chdir(root / "src/shop")
    monkeypatch.delenv("FENCEWATCH_ENV_FILE", raising=False)
    for _ in range(2):
        SetupSteps(say=print, warn=pytest.fail)._keep_out_of_git()
    ours = b"**/fencewatch.env\n**/fencewatch.mark\n"
    assert {str(file.relative_to(root)): file.read_bytes() for file in tmp_path.rglob(".*ignore")} == {
        ".containerignore": b"# fencewatch.env is elsewhere\r\n*.pyc\n" + ours,
        ".dockerignore": ours,
        "src/shop/.dockerignore": ours,
    }
