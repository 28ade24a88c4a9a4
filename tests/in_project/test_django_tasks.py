"""Tasks of django.tasks in a real project: how its workers find them, and which ones a worker runs."""

import json
from typing import Any

import pytest

from tests.fixtures.host import Host

START = "from django.tasks import task\nfrom billing.records import record\n"
TASK = "@task\ndef {0}():\n    record('ran', name='{0}')\n    return '{0}'\n"
TRAP = "from billing.records import record\nrecord('imported', name=__name__)\ndef trap(): record('called')\n"
# Each of these modules declares the task that is named like its last word.
FOUND = (
    "billing.tasks",
    "billing.deep.inside",
    "shop.chores",
    "mailer.sending",
    "billing.reexported",
    "billing.assigned",
)


@pytest.fixture(scope="module")
def project(shared_host: Host) -> Host:
    host = shared_host
    host.append(
        "shop/settings.py",
        """
        TASKS = {
            "default": {"BACKEND": "fencewatch.tasks.Backend", "QUEUES": ["default", "mail"]},
            "now": {"BACKEND": "django.tasks.backends.immediate.ImmediateBackend"},
        }
        """,
    )
    host.write_jobs("@job(harmless=True, owner='billing')\ndef plain(work): ...")
    for module in ("billing/tasks", "billing/deep/inside", "shop/chores", "../site/mailer/sending"):
        host.write(f"{module}.py", START + TASK.format(module.rpartition("/")[2]))
    host.write("../site/mailer/__init__.py", "")
    host.write("../site/mailer-1.dist-info/METADATA", "Name: mailer\nVersion: 1\nRequires-Dist: Django>=5.2\n")
    host.write("../site/mailer-1.dist-info/RECORD", "mailer/__init__.py,,\nmailer/sending.py,,\n")
    host.append("shop/settings.py", f"import sys; sys.path.append({str(host.home / 'site')!r})")
    host.write("billing/reexported.py", "from billing.tasks import record, task\n" + TASK.format("reexported"))
    host.write(
        "billing/assigned.py", START + "def assigned(): return 'assigned'\nassigned = task(backend='now')(assigned)"
    )
    host.write("billing/broken.py", START + TASK.format("broken") + "import missing_dependency")
    host.write("billing/trap.py", f'"""Write\n@task\nabove a function."""\n{START}{TRAP}')
    host.write("billing/tests/test_it.py", START + TRAP + TASK.format("of_tests"))
    host.write("billing/optional/apps.py", "from django.apps import AppConfig")
    host.write("billing/optional/tasks.py", START + TRAP + TASK.format("of_other_app"))
    host.append(
        "billing/tasks.py",
        """
        import sys
        from django.db import transaction
        from fencewatch.tasks import job_options
        from billing.models import Tenant

        @task
        def leaves():
            sys.exit(3)

        @task(takes_context=True)
        @job_options(same_database=True, backoff=0)
        async def writes(context):
            await Tenant.objects.acreate(name="written")
            if context.attempt == 1:
                raise ValueError
            return await Tenant.objects.acount()
        """,
    )
    return host


def results(host: Host, ids: list[str]) -> Any:
    """The status, return value and errors of each result, in a process that has imported no task."""
    code = f"""
        import json
        from django.tasks import default_task_backend
        found = map(default_task_backend.get_result, {ids})
        print(json.dumps([[r.status, r._return_value, [e.exception_class_path for e in r.errors]] for r in found]))
    """
    return json.loads(next(line for line in host.as_view(code).splitlines() if line.startswith("[[")))


def test_a_worker_finds_declared_tasks_anywhere_runs_its_queue_and_imports_no_stored_name(project: Host) -> None:
    *ids, mailed = project.as_view(
        f"""
        from importlib import import_module
        from billing.tasks import leaves, tasks, writes
        from fencewatch.workitems.jobs.producer import Call, submit
        for module in {FOUND}:
            print(getattr(import_module(module), module.rpartition(".")[2]).using(backend="default").enqueue().id)
        print(leaves.enqueue().id, writes.enqueue().id, tasks.using(queue_name="mail").enqueue().id)
        plain.enqueue(key="1")
        body = b'{{"@task":{{}},"args":[],"kwargs":{{}},"version":1}}'
        submit([Call(operation_id="trap", job_type="billing.trap.trap", body=body)], tenant=None)
        """
    ).split()
    waiting = "SELECT job_type FROM fencewatch.work_item WHERE state IN ('queued', 'claimed') ORDER BY 1"

    worker = project.start_worker("--queue", "default")
    project.wait(lambda: len(project.sql(waiting)) <= 2, "the default queue is empty")
    project.stop(worker)
    assert project.sql(waiting) == [("billing.tasks.tasks.on_mail",), ("billing.trap.trap",)]
    assert results(project, [*ids, mailed]) == [
        *(["SUCCESSFUL", module.rpartition(".")[2], []] for module in FOUND),
        ["RUNNING", None, ["builtins.SystemExit"]],
        ["SUCCESSFUL", 1, ["builtins.ValueError"]],
        ["READY", None, []],
    ]
    assert "billing.broken cannot be imported" in project.log
    assert project.sql("SELECT name FROM fencewatch.job_type WHERE name ~ 'broken'") == []
    orphans = [line.partition(":")[0] for line in project.log.splitlines() if "fencewatch.W020" in line]
    assert orphans == ["billing.trap.trap"]

    project.start_worker("--queue", "mail")
    project.wait(lambda: len(project.sql(waiting)) == 1, "the mail queue is empty")
    assert project.records("imported") == project.records("called") == []


@pytest.mark.long
def test_a_moved_task_keeps_its_keys_and_its_waiting_items(host: Host) -> None:
    code = (
        f"{START}from fencewatch.tasks import job_options\n@task\n@job_options(key='{{n}}', %s)\ndef pay(n): return n"
    )
    host.append("shop/settings.py", 'TASKS = {"default": {"BACKEND": "fencewatch.tasks.Backend"}}')
    host.write("billing/tasks.py", code % "")
    host.write_jobs("")
    host.fencewatch("sync_job_types")
    before = host.as_view("from billing.tasks import pay; print(pay.enqueue(7).id)")
    host.write("billing/tasks.py", "")
    host.write("billing/paying.py", code % "former_names=['billing.tasks.pay']")
    host.start_worker()
    assert host.final_states() == {"succeeded": 1}
    assert host.as_view("from billing.paying import pay; print(pay.enqueue(n=7).id)") == before
    assert results(host, [before]) == [["SUCCESSFUL", 7, []]]


@pytest.mark.long
def test_a_plain_task_whose_worker_dies_is_not_run_again_and_not_failed(host: Host) -> None:
    host.append(
        "shop/settings.py",
        'TASKS = {"default": {"BACKEND": "fencewatch.tasks.Backend", "OPTIONS": {"job_options": {"*": {"lease": 10}}}}}',
    )
    host.write("billing/tasks.py", f"{START}import os\n@task\ndef dies():\n    record('ran')\n    os._exit(1)")
    host.write_jobs("")
    worker = host.start_worker()
    result_id = host.as_view("from billing.tasks import dies; print(dies.enqueue().id)")
    host.wait(lambda: worker.poll() is not None, "the worker died")
    host.start_worker()
    assert host.final_states() == {"unknown": 1}
    assert (results(host, [result_id]), len(host.records("ran"))) == ([["RUNNING", None, []]], 1)
