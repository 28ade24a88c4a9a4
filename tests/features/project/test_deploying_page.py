"""docs/start/deploying.md as typed: from a wheel, without a superuser, and each process on a new disk."""

import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass, replace
from itertools import count
from pathlib import Path
from typing import Any

import httpx
import pytest

from fencewatch.demo import servers
from fencewatch.workitems.db.guards.versions import SCHEMA
from tests.factories.mounted_pages import follow, submit
from tests.features.project.deployments import run_apart
from tests.features.project.hosting import Service, project_on
from tests.features.project.shop import Shop, commands_of
from tests.fixtures.processes import ROOT, WAIT_SECONDS, wait_until
from tests.fixtures.releases import code_of
from tests.fixtures.wheels import UV

pytestmark = [pytest.mark.programs, pytest.mark.long]

PAGE = ROOT / "docs/start/deploying.md"
PROCFILE = dict(re.findall(r"^(release|web|worker): (.*)", PAGE.read_text(), re.MULTILINE))
FILES = {
    "shop/settings/__init__.py": "",
    "shop/settings/local.py": "from .base import *\nPLACE = 'laptop'\n",
    "shop/settings/production.py": "from .base import *\nPLACE, DEBUG = 'production', False\n",
    "shop/wsgi.py": "from django.core.wsgi import get_wsgi_application\napplication = get_wsgi_application()\n",
    "accounts/templates/registration/login.html": "{% csrf_token %}",
    "billing/jobs.py": """
from django.conf import settings
from django.db import connection
from fencewatch import job

@job(same_database=True, owner="billing")
def count(work):
    connection.cursor().execute("INSERT INTO counted VALUES (%s)", [f"{settings.PLACE} {work.key}"])
""",
    "shop/urls.py": """
from billing.jobs import count
from django.contrib.auth.views import LoginView
from django.http import HttpResponse
from django.urls import path

urlpatterns = [
    path("login/", LoginView.as_view(), name="login"),
    path("count/<key>", lambda request, key: HttpResponse(count.enqueue(key=key).outcome)),
]
""",
}
TEMPLATES = "TEMPLATES = [{'BACKEND': 'django.template.backends.django.DjangoTemplates', 'APP_DIRS': True}]\n"
MANAGER = """
class Users(BaseUserManager):
    def create_superuser(self, email, password):
        user = self.model(email=email)
        user.set_password(password)
        user.save()


class User("""
PRODUCER = """
import itertools, os, time
from billing.jobs import count
for number in itertools.count():
    count.enqueue(key=f"load-{number}")
    time.sleep(0.05)  # paces the load at twenty jobs a second
"""


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True, env={**os.environ, "UV_SYSTEM_CERTS": "1"}, timeout=WAIT_SECONDS)


@dataclass
class Platform:
    """Runs each command in a new copy of an image."""

    image: Shop
    starter: Callable[..., subprocess.Popen[bytes]]
    numbers: Any

    def container(self) -> Shop:
        folder = self.image.folder.with_name(f"container-{next(self.numbers)}")
        return replace(self.image, folder=shutil.copytree(self.image.folder, folder))

    def run(self, command: str, **options: Any) -> tuple[str, str]:
        return run_apart(self.container(), *shlex.split(command), **options)

    def start(self, command: str, **more: str) -> subprocess.Popen[bytes]:
        return self.starter(self.container(), command, **more)

    def export(self, printed: str) -> None:
        self.image.environment.update(
            line.split("=", 1) for line in printed.splitlines() if line.startswith("FENCEWATCH_")
        )


@pytest.fixture
def platform(hosted: Service, tmp_path: Path, start: Any) -> Platform:
    """A project with split settings and a user model of its own, on Django 5.2, changed as the page says."""
    shop = project_on(hosted, tmp_path / "image")
    (shop.folder / "shop/settings").mkdir()
    base = (shop.folder / "shop/settings.py").rename(shop.folder / "shop/settings/base.py")
    base.write_text(base.read_text() + TEMPLATES)
    for name, text in FILES.items():
        (shop.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (shop.folder / name).write_text(text)
    for name, old, new in [
        ("manage.py", "shop.settings", "shop.settings.local"),
        ("accounts/models.py", "\nclass User(", MANAGER),
        ("accounts/models.py", "= BaseUserManager()", "= Users()"),
    ]:
        (shop.folder / name).write_text((shop.folder / name).read_text().replace(old, new))
    python = tmp_path / "venv/bin/python"
    run(UV, "venv", "--no-project", "--seed", "--python", sys.executable, tmp_path / "venv")
    run(
        UV,
        "pip",
        "install",
        "--python",
        python,
        "--only-binary",
        ":all:",
        "django>=5.2,<6",
        "psycopg[binary]",
        "gunicorn",
    )
    shop.environment["PATH"] = f"{python.parent}:{hosted.programs}:/usr/bin:/bin"
    shop.environment["DJANGO_SETTINGS_MODULE"] = "shop.settings.production"
    return Platform(shop, start, count())


def undo(platform: Platform, hosted: Service) -> None:
    platform.run(f"fencewatch setup --undo --admin-url {hosted.address('dba')}", answer="yes\n")
    assert hosted.our_roles() == []
    platform.run(f"pg_dump {hosted.address('shop')}")


def test_five_commands_lead_to_a_whole_installation(platform: Platform, hosted: Service, wheel: Path) -> None:
    platform.image.write_files(PAGE, payments="http://127.0.0.1:9")
    (*before, setup), (doctor,) = commands_of(PAGE)
    assert len([*before, setup, doctor]) <= 5
    platform.image.environment["DJANGO_SUPERUSER_PASSWORD"] = "ada's own"
    for command in before:  # the password is not typed at a terminal
        platform.run(
            command.replace("/path/to/fencewatch", str(wheel)).replace("createsuperuser", "createsuperuser --noinput")
        )
    platform.export(platform.run(re.sub(r"postgresql://\S+", hosted.address("dba"), setup))[0])

    assert "WARNING" not in "".join(platform.run(PROCFILE["release"]))
    port = servers.free_port()
    web = platform.start(PROCFILE["web"], GUNICORN_CMD_ARGS=f"--bind=127.0.0.1:{port}")
    worker = platform.start(PROCFILE["worker"])
    wait_until(lambda: servers.port_is_taken(port), what="the web server")
    with httpx.Client(base_url=f"http://127.0.0.1:{port}", trust_env=False, timeout=60) as client:
        assert client.get("/count/one").text == "enqueued"
        wait_until(lambda: hosted.ask("TABLE counted"), what="the job")
        assert hosted.ask("TABLE counted") == [("production one",)]

        sign_in = follow(client, client.get("/ops/job-types/"))
        given = {
            "username": "ada@shop.example",
            "password": "ada's own",
            "csrfmiddlewaretoken": client.cookies["csrftoken"],
        }
        table = follow(client, client.post(sign_in.url, data=given))
        page = client.get(re.findall(r'href="(/ops/job-types/\?type=[^"]+)"', table.text)[0])
        assert follow(client, submit(client, page, "/job-types/hold/", tenant="all", hours="1")).status_code == 200
        entries = hosted.ask("SELECT verb, outcome, entry_id FROM fencewatch.audit_entry ORDER BY entry_id")
        assert entries[-1][:2] == ("hold", "applied"), entries
        sealed = f"SELECT seal_id FROM fencewatch.audit_leaf WHERE entry_id = {entries[-1][2]}"
        wait_until(lambda: hosted.ask(sealed), what="the action is sealed")
        assert client.get("/ops/health/").status_code == 200
    platform.run("fencewatch audit verify")
    assert "WRONG" not in platform.run(doctor)[0]

    for process in (web, worker):
        servers.end(process, seconds=30)
    undo(platform, hosted)


def test_the_release_phase_alone_upgrades_format_3_under_load(platform: Platform, hosted: Service, wheel: Path) -> None:
    new = platform.image.environment
    run(UV, "pip", "install", "--python", f"{new['PATH'].partition(':')[0]}/python", f"{wheel}[mount]")
    with (platform.image.folder / "shop/settings/base.py").open("a") as settings:
        settings.write('INSTALLED_APPS += ["fencewatch"]\n')
    (platform.image.folder / "load.py").write_text(f"import django\ndjango.setup()\n{PRODUCER}")
    of_release = {
        "PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin",
        "PYTHONPATH": f"{code_of('efb2c616')}/deploy/package",
    }
    old = replace(platform, image=replace(platform.image, environment=new | of_release))
    laptop = old.container()
    laptop.run("python", "manage.py", "migrate", "--skip-checks")
    laptop.run("python", "-m", "fencewatch", "setup", "--admin-url", hosted.address("dba"), "--tables", "yes")
    variables = re.sub(r"FENCEWATCH_PROJECT=.*", "", (laptop.folder / "fencewatch.env").read_text())
    for one in (old, platform):
        one.export(variables)

    def runs_more_jobs() -> None:
        ((before,),) = hosted.ask("SELECT count(*) FROM counted")
        wait_until(lambda: hosted.ask("SELECT count(*) FROM counted")[0][0] > before + 20, what="more jobs")

    schema = "SELECT obj_description('fencewatch'::regnamespace)"
    old_worker, producer = old.start("python -m fencewatch worker"), old.start("python load.py")
    runs_more_jobs()
    assert f"schema {SCHEMA}," not in str(hosted.ask(schema))
    platform.run(PROCFILE["release"])
    assert f"schema {SCHEMA}," in str(hosted.ask(schema))
    runs_more_jobs()
    worker = platform.start(PROCFILE["worker"])
    assert old_worker.poll() is None
    servers.end(old_worker, seconds=30)
    runs_more_jobs()
    assert producer.poll() is None
    servers.end(producer)
    wait_until(
        lambda: hosted.ask("SELECT DISTINCT state FROM fencewatch.work_item") == [("succeeded",)], what="all jobs"
    )
    ((items,),) = hosted.ask("SELECT count(*) FROM fencewatch.work_item")
    assert sorted(hosted.ask("TABLE counted")) == sorted((f"production load-{number}",) for number in range(items))
    assert "WRONG" not in platform.run("fencewatch doctor")[0]

    servers.end(worker, seconds=30)
    undo(platform, hosted)
