"""The jobs that cases.py tests. Both files are copied into the app `billing` of tests/host_project."""

from datetime import datetime, timedelta
from decimal import Decimal

from billing.models import Invoice, Tenant
from django.db import connection, connections, transaction
from django.utils import timezone, translation

from fencewatch import Api, Limit, SideEffect, Target, job, job_type
from fencewatch.providers import Adyen, PayPal, Stripe

NOWHERE = "http://127.0.0.1:9"
bank = Api(NOWHERE, remembers_keys=timedelta(days=1))
stripe = Stripe("sk_test", base_url=NOWHERE)
paypal = PayPal("id", "secret", base_url=NOWHERE)
adyen = Adyen("key", base_url=NOWHERE)
seen = []


@job(same_database=True, owner="billing")
def add(work, name, then=""):
    Tenant.objects.create(name=name)
    transaction.on_commit(lambda: note.enqueue(key=work.key, text=name))
    if then == "raise":
        note.enqueue(key="before", text="")
        raise ValueError("no stock")
    if then == "elsewhere":
        Tenant.objects.using("archive").create()
    if then == "dangle":
        Invoice.objects.create(tenant_id=0, amount=1)
    if then == "hook raises":
        transaction.on_commit(lambda: 1 / 0)


@job(harmless=True, owner="billing")
def note(work, text, items=None):
    seen.append((work.tenant_id, text, translation.get_language()))


@job(harmless=True, owner="billing", limits=[Limit(running=1), Limit(starts=1, per=timedelta(days=1), by="account")])
def limited(work, account):
    seen.append(account)


@job(harmless=True, owner="billing")
def typed(work, amount: Decimal, due: datetime):
    seen.append((amount, due))


@job(owner="billing")
def once(work, then=""):
    with transaction.atomic(durable=True):
        Tenant.objects.create(name="once")
        transaction.on_commit(lambda: seen.append("hook"))
    if then == "raise":
        raise KeyError("gone")
    if then == "exit":
        raise SystemExit(3)
    if then == "bad query":
        connection.cursor().execute("SELECT nothing")


@job(harmless=True, owner="billing")
async def count(work):
    await work.heartbeat(1)
    await note.aenqueue(key=work.key, text=str(await Tenant.objects.acount()))


@job(harmless=True, owner="billing")
def again(work, hours=0):
    again.enqueue(
        key=f"{int(work.key) + 1}", hours=hours, at=timezone.now() + timedelta(hours=hours) if hours else None
    )


@job(api=bank, owner="billing")
def pay(work):
    return work.post("/payments", json={"cents": 5}, params={"mode": "fast"})


@job(api=bank, owner="billing")
def pay_quietly(work):
    try:
        work.post("/payments")
    except Exception:  # noqa: BLE001
        seen.append("caught")


@job(api=stripe, owner="billing")
async def pay_async(work):
    return await work.post("/v1/refunds", data={"metadata": {"order": 7}})


@job(api=stripe, owner="billing")
def pay_and_stumble(work):
    return work.post("/v1/refunds").json()["missing"]


@job(api=paypal, owner="billing")
def pay_paypal(work):
    return work.post("/v2/payments/captures/1/refund", json={})


@job(api=adyen, owner="billing")
def pay_adyen(work):
    return work.post("/payments", json={})


@job(api=bank, owner="billing")
def pay_sdk(work):
    return work.call_sdk(lambda key: {"id": key, "status": "succeeded"})


@job(api=bank, owner="billing")
async def pay_sdk_async(work):
    return await work.call_sdk(lambda key: {"id": key, "status": "succeeded"})


@job_type(
    "billing.long_form",
    target=Target.A,
    side_effect=SideEffect.IDEMPOTENT,
    owner="billing",
    lease=60,
    max_attempts=1,
    together=True,
    schema={1: {"type": "object", "required": ["version", "name"]}},
)
def long_form(works):
    with connections[works[0].using].cursor() as cursor:
        cursor.execute("SELECT %s", [works[0].payload["name"]])
        return cursor.fetchone()[0]
