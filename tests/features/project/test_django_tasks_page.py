"""The page `docs/guides/django-tasks.md`, followed word by word on the oldest and the newest Django."""

import subprocess
from collections.abc import Callable
from pathlib import Path
from textwrap import dedent

import pytest

from tests.features.project.shop import Server, Shop, commands_of
from tests.fixtures.host import Host
from tests.fixtures.processes import ROOT
from tests.fixtures.stripe_mock import StripeMock

pytestmark = [pytest.mark.programs, pytest.mark.xdist_group("project")]

PAGE = ROOT / "docs/guides/django-tasks.md"
((WORKER,),) = commands_of(PAGE)
ENQUEUE = """
    from billing.models import Invoice, Tenant
    from billing.refunds import refund_invoice
    from billing.tasks import send_receipt
    pk = Invoice.objects.create(tenant=Tenant.objects.create(), amount=1250, charge="{charge}").pk
    print(send_receipt.enqueue(pk).id, send_receipt.enqueue(0).id, *{{refund_invoice.enqueue(pk).id for _ in "12"}})
"""
READ = """
    from billing.progress import progress, send_receipt
    from billing.refunds import pay_back, refund_invoice
    sent, missing, refunded = {ids}
    print(progress(sent), send_receipt.get_result(sent).return_value["amount"], progress(missing))
    print(pay_back.get_result(refund_invoice.get_result(refunded).return_value).return_value)
"""
BOTH = """
    import django.tasks, django_tasks, django_tasks.signals
    from billing.records import record

    @django.tasks.task(takes_context=True)
    def of_django(context):
        return isinstance(context, django.tasks.TaskContext)

    @django_tasks.task(takes_context=True)
    def of_backport(context):
        return isinstance(context, django_tasks.TaskContext)

    def hear(task_result, **_):
        record("backport", name=task_result.task.name, value=task_result.return_value)

    django_tasks.signals.task_finished.connect(hear)
"""


def shop_in(host: Host, programs: Path) -> Shop:
    environment = host.environment | {"PATH": f"{programs}:/usr/bin:/bin", "DJANGO_SETTINGS_MODULE": "shop.settings"}
    return Shop(folder=host.folder, server=Server(url=host.url(), port=host.server.port), environment=environment)


def as_view(shop: Shop, code: str) -> list[str]:
    return shop.run("python", "-c", f"import django; django.setup()\n{dedent(code)}").split()


@pytest.mark.parametrize(("environment", "package"), [("oldest", "django_tasks"), ("newest", "django.tasks")])
def test_the_tasks_of_the_page_run(
    environment: str,
    package: str,
    host: Host,
    stripe_mock: StripeMock,
    start: Callable[..., subprocess.Popen[bytes]],
    request: pytest.FixtureRequest,
) -> None:
    shop, charge = shop_in(host, request.getfixturevalue(environment)), stripe_mock.charge()
    page = host.home / "page.md"
    page.write_text(PAGE.read_text().replace("from django.tasks import", f"from {package} import"))
    shop.write_files(page, payments=stripe_mock.url)
    start(shop, WORKER)
    ids = as_view(shop, ENQUEUE.format(charge=charge))
    assert host.final_states() == {"succeeded": 3, "failed_terminal": 1}
    (refund,) = stripe_mock.refunds(charge)
    assert as_view(shop, READ.format(ids=ids)) == ["SUCCESSFUL", "1250", "FAILED", refund["id"]]
    assert (refund["amount"], host.sql("SELECT status FROM billing_invoice")) == (1250, [("refunded",)])
    said = shop.run("python", "manage.py", "test", "billing.test_receipts")
    assert "Ran 1 test" in said
    assert "System check identified no issues" in said


@pytest.mark.long
def test_one_setting_serves_django_and_the_backport_side_by_side(
    host: Host, oldest: Path, newest: Path, start: Callable[..., subprocess.Popen[bytes]]
) -> None:
    (host.home / "backport").mkdir()
    for pattern in ("django_tasks*", "django_stubs_ext"):
        for folder in oldest.parent.glob(f"lib/python*/site-packages/{pattern}"):
            (host.home / "backport" / folder.name).symlink_to(folder)
    host.environment["PYTHONPATH"] = str(host.home / "backport")
    host.append("shop/settings.py", 'TASKS = {"default": {"BACKEND": "fencewatch.tasks.Backend"}}')
    host.write("billing/tasks.py", BOTH)
    shop = shop_in(host, newest)
    start(shop, WORKER)
    said = as_view(
        shop,
        """
        from billing.tasks import *
        print(isinstance(of_django.enqueue(), django.tasks.TaskResult))
        print(isinstance(of_backport.enqueue(), django_tasks.TaskResult))
        try:
            of_backport.get_result("none")
        except django_tasks.exceptions.TaskResultDoesNotExist:
            print(True)
        """,
    )
    assert (said, host.final_states()) == (["True"] * 3, {"succeeded": 2})
    host.wait(lambda: host.records("backport"), "the backport's signal was sent")
    assert host.records("backport") == [{"name": "of_backport", "value": True}]
    assert host.sql("SELECT returned FROM fencewatch.task_attempt") == [("true",)] * 2
