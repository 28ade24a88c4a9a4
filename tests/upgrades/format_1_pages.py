"""A program for today's code: with a session of format 1, open each page about what format 1 has stored."""

import json
import sys
from pathlib import Path

import django
from django.core.management import call_command
from django.test import Client

from fencewatch.workitems.features.project import environment_file

environment_file.load()
django.setup()
call_command("collectstatic", interactive=False, verbosity=0)
browser = Client(headers={"host": "localhost"})
browser.cookies["fencewatch_session"] = json.loads(Path("secrets.json").read_text())["session"]
answers = {path: browser.get(path).status_code for path in sys.argv[1:]}
signed_in = Client(headers={"host": "localhost"}).post(
    "/sign-in/", {"username": "vera", "password": "the password of vera"}
)
sys.stdout.write(json.dumps(answers | {"sign in": signed_in.status_code}))
