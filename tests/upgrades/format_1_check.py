"""A program for the code of format 1: use each role once, and run the operation that the argument names."""
# ruff: noqa: E402, TID251 - Django is set up first, and format 1 has no package `fencewatch`

import json
import os
import sys
from pathlib import Path

import django

django.setup()

import format_1_jobs
from django.core.management import call_command
from django.db import connections

from workitems import protocol
from workitems.jobs import reconciler, worker
from workitems.jobs.stores import store

os.environ["FENCEWATCH_TOKEN"] = json.loads(Path(os.environ["FILLED"], "secrets.json").read_text())["tokens"]["olga"]
for words in ("migrate --database=owner", "member list", "work list", "audit seal", "audit verify"):
    call_command(*words.split())
connections["intake"].ensure_connection()
reconciler.reconcile_waiting(format_1_jobs.TYPES, seconds=60)
digest = store(tenant_id="north", payload_ref="check", body=b'{"version":1}')
protocol.enqueue(tenant_id="north", operation_id=sys.argv[1], payload_hash=digest, payload_ref="check", job_type="book")
worker.work_until_idle([format_1_jobs.TYPES["book"]], seconds=60)
