"""A job type for each of the four targets. Each call says which operation it is for, so that tests can count them."""

import os
from functools import cache

from django.db import connections

from fencewatch.workitems.jobs import Answer, Target, Work, happened, job_type
from fencewatch.workitems.jobs.targets.idempotent_api import http, idempotent_call, look_up_by_key
from fencewatch.workitems.jobs.targets.plain_external import single_attempt
from tests.factories.conditional_store import Ledger, client_of
from tests.factories.jobs import arguments

bank = cache(lambda: http(base_url=os.environ["PROVIDER_URL"], timeout=60.0))
ledger = cache(lambda: Ledger(client_of(os.environ["STORE_URL"], read_timeout=60.0), "postings"))


def tell(work: Work) -> None:
    bank().post("/texts", headers={"Idempotency-Key": work.identity_key}).raise_for_status()


def ask_bank(work: Work) -> Answer:
    return look_up_by_key(
        client=bank(), url=lambda work: f"/payments/{work.identity_key}", verdict=lambda _: happened("paid")
    )(work)


@job_type("moving.a", **arguments(Target.A))
def book(work: Work) -> str:
    with connections[work.using].cursor() as cursor:
        cursor.execute("INSERT INTO booking VALUES (%s, %s)", [work.tenant_id, work.identity_key])
    return "booked"


@job_type("moving.b", **arguments(Target.B, reconcile=lambda work: ledger().ask(work)))
def post(work: Work) -> str:
    ledger().post(work)
    tell(work)  # the store keeps only its last write, so the provider counts them
    return "posted"


@job_type("moving.c", **arguments(Target.C, reconcile=ask_bank))
def pay(work: Work) -> str:
    idempotent_call(work, client=bank(), url="/payments", json={})
    return "paid"


@job_type("moving.d", **arguments(Target.D))
def text(work: Work) -> str:
    single_attempt(work, lambda: tell(work))
    return "sent"
