"""`fencewatch shadow` without an installation: an embedded database that keeps the findings for the next start."""

from pathlib import Path

import psycopg
from django.contrib.auth.hashers import get_hasher

from fencewatch.dashboard.embedded.installation import FENCEWATCH, PERSON, how_to_sign_in, installation, set_password
from fencewatch.dashboard.embedded.serving import Say, serve, until_signal
from fencewatch.workitems.maintenance.supervisor import Program


def run_shadow(broker_url: str, *, folder: Path, port: int, say: Say) -> None:
    """Observe the Celery application that uses this broker until Ctrl-C. Raises: ServerFailed."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    variables = {"FENCEWATCH_SHADOW_URL": broker_url}
    with until_signal(), installation(folder, port=port, say=say, variables=variables) as installed:
        with psycopg.connect(installed.admin_url) as connection:
            passwords = {PERSON: set_password(connection, PERSON, get_hasher())}
        programs = {
            "the watcher": Program((*FENCEWATCH, "shadow"), installed.environment),
            "the dashboard": Program((*FENCEWATCH, "web"), installed.environment),
        }
        welcome = how_to_sign_in(f"http://127.0.0.1:{port}/shadow/", passwords)
        serve(programs, bind=f"127.0.0.1:{port}", welcome=welcome, say=say)
