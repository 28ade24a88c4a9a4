"""Child processes, signals and exceptions behave in a job as in any Python program, and end only that job."""

import os
import signal

import psycopg
import pytest

from tests.factories.items import let_leases_run_out
from tests.factories.jobs import SHORT_LEASE
from tests.fixtures.host import Host

CHILDREN = """
import multiprocessing, signal, subprocess

SIGNALS = "import signal; print(list(signal.pthread_sigmask(0, [])), [signal.getsignal(n) == 1 for n in (2, 14, 15, 17)])"


def terminated(method):
    child = multiprocessing.get_context(method).Process(target=time.sleep, args=(600,))
    child.start()
    child.terminate()
    child.join(30)
    child.kill()
    return child.exitcode


def pool():
    with multiprocessing.get_context("fork").Pool(2) as children:
        children.apply_async(time.sleep, (600,))
        return children.map(abs, [-1, -2])


def interrupted():
    child = subprocess.Popen(["sleep", "600"])
    child.send_signal(signal.SIGINT)
    return child.wait(30)


def forked():
    pid = os.fork()
    if not pid:
        sys.exit(4)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


async def awaited_child():
    return await (await asyncio.create_subprocess_exec("sh", "-c", "exit 5")).wait()


of_thread = threading.local()


def children(work):
    record("left over", found=vars(of_thread))
    of_thread.tenant = "north"
    record(
        work.key,
        status=subprocess.run(["sh", "-c", "exit 3"]).returncode,
        signals=subprocess.check_output([sys.executable, "-I", "-S", "-c", SIGNALS], text=True).strip(),
        terminated=[terminated("fork"), terminated("spawn")],
        pool=pool(),
        interrupted=interrupted(),
        forked=forked(),
        awaited=asyncio.run(awaited_child()),
    )


@job(harmless=True, owner="billing")
def plain(work):
    children(work)


@job(same_database=True, owner="billing")
def fenced(work):
    Tenant.objects.create(name=work.key)
    children(work)


@job(harmless=True, owner="billing")
async def awaited(work):
    record(work.key, awaited=await awaited_child(), terminated=terminated("fork"))


@job(harmless=True, owner="billing", backoff=3600)
def exits(work):
    sys.exit(0)


@job(owner="billing")
def slow(work):
    child = subprocess.Popen(["sh", "-c", "until [ -e go ]; do sleep 0.05; done"], start_new_session=True)
    record("waits")
    record("waited", status=child.wait())
"""
AS_IN_ANY_PROGRAM = {
    "status": 3,
    "signals": "[] [False, False, False, False]",
    "terminated": [-signal.SIGTERM, -signal.SIGTERM],
    "pool": [1, 2],
    "interrupted": -signal.SIGINT,
    "forked": 4,
    "awaited": 5,
}
EXCEPTIONS = """
from asgiref.sync import sync_to_async

from fencewatch import InputRefused


class Mute(Exception):
    def __str__(self):
        raise ValueError

    __repr__ = __str__


def recurse():
    recurse()


def throw(code):
    raise eval(code)


async def athrow(code):
    throw(code)


async def in_task_group(code):
    async with asyncio.TaskGroup() as group:
        group.create_task(athrow(code))


WAYS = {
    "itself": athrow,
    "sync_to_async": sync_to_async(throw),
    "to_thread": lambda code: asyncio.to_thread(throw, code),
    "task": lambda code: asyncio.create_task(athrow(code)),
    "group": in_task_group,
}


@job(owner="billing", lease=3600)
def once(work, code):
    throw(code)


@job(same_database=True, owner="billing", lease=3600, backoff=3600)
def fenced(work, code):
    Tenant.objects.create(name="rolled back")
    throw(code)


@job(owner="billing", lease=3600)
async def once_async(work, code, way):
    await WAYS[way](code)


@job(harmless=True, owner="billing", lease=3600, backoff=3600)
async def harmless_async(work, code, way):
    await WAYS[way](code)


@job(owner="billing", lease=3600)
async def neighbour(work):
    def hang():
        while not os.path.exists("go"):
            time.sleep(0.05)

    record("waits")
    await sync_to_async(hang)()
"""
# What is raised, and the name under which an item that had begun becomes unknown.
RAISED = {
    "SystemExit(0)": "SystemExit",
    "KeyboardInterrupt()": "KeyboardInterrupt",
    "GeneratorExit()": "GeneratorExit",
    "asyncio.CancelledError()": "CancelledError",
    "BaseExceptionGroup('', [SystemExit(), Terminal('no')])": "BaseExceptionGroup",
    "ExceptionGroup('', [ValueError(), Terminal('no')])": "ExceptionGroup",
    "ExceptionGroup('', [InDoubt('timeout')])": "ExceptionGroup",
    "StopIteration()": "StopIteration",
    "recurse()": "RecursionError",
    "MemoryError()": "MemoryError",
    "Mute()": "Mute",
    "InDoubt(502)": "int",
}


def ended(host: Host) -> dict[str, tuple[str, str | None]]:
    """Wait until each item but `neighbour` has been tried and is no longer claimed, and return all."""
    untried = "SELECT 1 FROM fencewatch.work_item WHERE (state = 'claimed' OR attempts = 0) AND job_type !~ 'neighbour'"
    host.wait(lambda: not host.sql(untried), "all items were tried")
    return host.items()


def test_every_exception_ends_its_item_at_once_and_no_other(host: Host) -> None:
    host.write_jobs(EXCEPTIONS)
    worker = host.start_worker()
    host.as_view("neighbour.enqueue(key='1')")
    host.wait(lambda: host.records("waits"), "the neighbour hangs in its thread")
    codes = [*RAISED, "ExceptionGroup('', [Terminal('no')])", "Terminal('no')", "InputRefused('odd')"]
    host.as_view(f"""
        for code in {codes!r}:
            once.enqueue(key=code, code=code), fenced.enqueue(key=code, code=code)
            for way in WAYS:
                once_async.enqueue(key=f"{{way}} {{code}}", code=code, way=way)
                harmless_async.enqueue(key=f"{{way}} {{code}}", code=code, way=way)
    """)
    items = ended(host)

    for code, kind in RAISED.items():
        assert items[f"billing.once/{code}"] == ("unknown", f"ambiguous:{kind}")
        assert items[f"billing.fenced/{code}"][0] == "queued"
        in_coroutine = "RuntimeError" if kind == "StopIteration" else kind
        for way in ("itself", "sync_to_async", "to_thread"):
            assert items[f"billing.once_async/{way} {code}"] == ("unknown", f"ambiguous:{in_coroutine}")
        for way in ("itself", "sync_to_async", "to_thread", "task"):
            assert items[f"billing.once_async/{way} {code}"][0] == "unknown"
            assert items[f"billing.harmless_async/{way} {code}"][0] == "queued"
    assert items["billing.once_async/group SystemExit(0)"] == ("unknown", "ambiguous:SystemExit")
    assert items["billing.harmless_async/group Terminal('no')"] == ("failed_terminal", "no")
    assert items["billing.harmless_async/group InputRefused('odd')"][0] == "quarantined"
    assert items["billing.fenced/ExceptionGroup('', [Terminal('no')])"] == ("failed_terminal", "no")
    assert items["billing.once_async/group Terminal('no')"] == ("unknown", "ambiguous:ExceptionGroup")
    assert host.sql("SELECT 1 FROM public.tenant") == []

    host.write("go", "")
    assert host.final_states("neighbour") == {"succeeded": 1}
    assert worker.poll() is None


def test_children_of_jobs_behave_as_in_any_program(host: Host) -> None:
    host.write_jobs(CHILDREN)
    host.start_worker()
    host.as_view("plain.enqueue(key='plain'), fenced.enqueue(key='fenced'), awaited.enqueue(key='awaited')")

    assert host.final_states() == {"succeeded": 3}
    assert host.records("plain") == host.records("fenced") == [AS_IN_ANY_PROGRAM]
    assert host.records("awaited") == [{"awaited": 5, "terminated": -signal.SIGTERM}]
    assert host.sql("SELECT name FROM public.tenant") == [("fenced",)]


def take_over(host: Host, *names: str) -> str:
    """Enqueue these jobs, let a worker die with their claims, and run the takeover process."""
    host.fencewatch("sync_job_types")
    host.as_view(f"[globals()[name].enqueue(key=name) for name in {names}]")
    claim = f"""
from fencewatch.workitems.features.project import environment_file, host
environment_file.load(process="worker"), host.join("shop.settings")
from fencewatch.workitems import protocol
for name in {names}:
    assert protocol.claim(job_type="billing." + name, worker="died/1/aaaa")
"""
    host.run("-c", claim)
    with psycopg.connect(host.url(), autocommit=True, options="-c search_path=fencewatch") as superuser:
        let_leases_run_out(superuser)
    return host.fencewatch("worker", "--overdue")


def test_the_takeover_process_treats_jobs_in_the_same_way(host: Host) -> None:
    host.write_jobs(CHILDREN)

    take_over(host, "exits", "plain", "fenced", "awaited")

    assert host.states("exits") == {"queued": 1}
    assert host.states() == {"succeeded": 3, "queued": 1}
    assert host.records("plain") == host.records("fenced") == [AS_IN_ANY_PROGRAM]
    assert host.records("left over") == [{"found": {}}] * 2


@pytest.mark.long
@pytest.mark.parametrize(("kind", "state"), [("same_database", "claimed"), ("harmless", "queued")])
def test_the_takeover_process_runs_nothing_beside_a_job_that_hangs(host: Host, kind: str, state: str) -> None:
    host.write_jobs(f"""
        @job({kind}=True, owner="billing", lease={SHORT_LEASE}, backoff=3600)
        def hangs(work):
            time.sleep(3600)

        @job(harmless=True, owner="billing")
        def later(work):
            record("ran")
    """)

    assert "in hangs" in take_over(host, "hangs", "later")

    assert (host.states("hangs"), host.records("ran")) == ({state: 1}, [])


@pytest.mark.long
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_to_the_process_group_lets_a_job_finish(host: Host, number: signal.Signals) -> None:
    host.write_jobs(CHILDREN)
    worker = host.start_worker()
    host.as_view("slow.enqueue(key='1')")
    host.wait(lambda: host.records("waits"), "the job waits for its child")

    os.killpg(worker.pid, number)
    host.write("go", "")

    assert worker.wait() == 0
    assert (host.states(), host.records("waited")) == ({"succeeded": 1}, [{"status": 0}])
