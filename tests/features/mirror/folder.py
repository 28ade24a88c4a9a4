"""A folder in which a person runs `fencewatch attach` and other commands, and a user of its dashboard over HTTP."""

import os
import re
import signal
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import httpx
import psycopg

from fencewatch.dashboard.embedded.postgres import erase_postgres
from fencewatch.demo import servers
from fencewatch.workitems.features.project.environment_lines import variables_of
from tests.features.mirror.attached import WHY, _form, words
from tests.fixtures.processes import WAIT_SECONDS, wait_until

FENCEWATCH = (sys.executable, "-P", "-m", "fencewatch")
SIGN_IN = r"^Sign in as (\S+) with the password (\S+)\. It is shown only now\.$"


@dataclass(frozen=True)
class Running:
    process: subprocess.Popen[bytes]
    log: Path

    @property
    def said(self) -> str:
        return self.log.read_text()

    @property
    def url(self) -> str:
        return str(re.findall(r"The dashboard is at (http://[\d.:]*\d)", self.said)[0])

    @property
    def passwords(self) -> dict[str, str]:
        return dict(re.findall(SIGN_IN, self.said, re.MULTILINE))

    def ready(self) -> "Running":
        wait_until(lambda: "Ctrl-C" in self.said, what=f"it is ready (see {self.log})", process=self.process)
        return self

    def stop(self, how: signal.Signals = signal.SIGINT) -> None:
        self.process.send_signal(how)
        assert self.process.wait(WAIT_SECONDS) == 0, self.said

    def user(self, name: str, password: str = "") -> "User":
        user = User(httpx.Client(base_url=self.url, timeout=WAIT_SECONDS, trust_env=False))
        user.sign_in(name, password or self.passwords[name])
        return user


@dataclass
class Folder:
    path: Path
    started: list[Running] = field(default_factory=list)

    def start(self, *words: str, **variables: str) -> Running:
        """Start `fencewatch`, with buffered output and none of the test's settings."""
        ours = ("FENCEWATCH_", "DJANGO_", "PG", "PYTHONUNBUFFERED")
        environment = {name: value for name, value in os.environ.items() if not name.startswith(ours)} | variables
        log = self.path.with_name(f"{self.path.name}-{len(self.started)}.log")
        process = servers.spawn([*FENCEWATCH, *words], log=log, environment=environment, folder=self.path)
        self.started.append(Running(process, log))
        return self.started[-1]

    def attach(self, *words: str, **variables: str) -> Running:
        """Run `fencewatch attach` until its dashboard answers. The first run gets a free port."""
        port = [] if "--port" in words or "FENCEWATCH_BIND" in self.variables else ["--port", str(servers.free_port())]
        return self.start("attach", *words, *port, **variables).ready()

    def run(self, *words: str, status: int = 0, **variables: str) -> str:
        running = self.start(*words, **variables)
        assert running.process.wait(WAIT_SECONDS) == status, running.said
        assert "Traceback" not in running.said
        return running.said

    def refusal(self, *words: str, **variables: str) -> str:
        return self.run(*words, status=1, **variables)

    @property
    def file(self) -> Path:
        return self.path / "fencewatch.env"

    @property
    def variables(self) -> dict[str, str]:
        return variables_of(self.file.read_text()) if self.file.exists() else {}

    @property
    def names(self) -> list[str]:
        return sorted(path.name for path in self.path.iterdir())

    def ask(self, statement: str, *values: Any) -> list[Any]:
        """Query the installation's database as its owner."""
        with psycopg.connect(self.variables["FENCEWATCH_OWNER_DATABASE_URL"]) as connection:
            connection.execute("SET ROLE fencewatch_owner; SET search_path = fencewatch")
            return connection.execute(statement.encode(), values).fetchall()

    def page(self, operation: str) -> str:
        """The path of an item's page, once the row is mirrored."""
        asked = ("SELECT encode(op_digest, 'hex') FROM work_item WHERE operation_id = %s", operation)
        wait_until(lambda: self.ask(*asked), what=f"{operation} is mirrored")
        return f"/work/{self.ask(*asked)[0][0]}/"

    def close(self) -> None:
        for running in reversed(self.started):
            servers.end(running.process, seconds=WAIT_SECONDS)
        for data in self.path.glob("fencewatch-data*"):
            erase_postgres(folder=data)


@dataclass(frozen=True)
class User:
    client: httpx.Client

    def sign_in(self, name: str, password: str) -> None:
        (token, *_) = re.findall(r'name="csrfmiddlewaretoken" value="([^"]+)"', self.client.get("/sign-in/").text)
        answer = self.client.post(
            "/sign-in/", data={"username": name, "password": password, "csrfmiddlewaretoken": token}
        )
        assert answer.is_redirect, words(answer)

    def text(self, path: str = "/") -> str:
        answer = self.client.get(path)
        assert answer.status_code == 200
        return words(answer)

    def form(self, page: str, verb: str) -> tuple[str, dict[str, str]] | None:
        return _form(self.client.get(page).text, f"/{verb}/")

    def send(self, form: tuple[str, dict[str, str]] | None, *, to: str = "", **given: str) -> httpx.Response:
        assert form is not None, "the page does not offer it"
        return self.client.post(to + form[0], data={**form[1], "reason": WHY, **given})

    def act(self, page: str, verb: str, *, second: "User | None" = None, **given: str) -> None:
        """Send an action's form. If it is a request, `second` agrees."""
        form = self.form(page, verb)
        assert form is not None, self.text(page)
        answer = self.send(form, **given)
        if answer.status_code == 303 and "/request/" in form[0]:
            assert second is not None
            answer = second.send(second.form("/requests/", "agree"))
        assert answer.status_code == 303, words(answer)
