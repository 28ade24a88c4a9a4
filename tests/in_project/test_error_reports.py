"""A worker's errors reach the real sentry-sdk, Django's mail to ADMINS and the project's own handlers."""

import gzip
import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest

JOBS = """
    @job(owner="billing")
    def mail(work, to):
        raise LookupError(f"no mailbox for {to}")

    @job(owner="billing")
    async def text(work, to):
        raise TimeoutError(f"no answer from {to}")
"""
MAIL = """
    DEBUG, ADMINS = False, ["ops@shop.example"]
    EMAIL_BACKEND, EMAIL_FILE_PATH = "django.core.mail.backends.filebased.EmailBackend", "mails"
"""


@pytest.fixture
def sentry():
    """The DSN of a server on loopback that takes Sentry's envelopes, and the list of their events."""
    events = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            body = gzip.decompress(self.rfile.read(int(self.headers["Content-Length"])))
            events.extend(part for part in map(json.loads, body.splitlines()) if "level" in part)
            self.send_response(200)
            self.end_headers()

        def log_message(self, *_): ...

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"http://key@127.0.0.1:{server.server_port}/1", events
        server.shutdown()


def mails(host):
    return "".join(file.read_text() for file in host.folder.glob("mails/*"))


def test_an_unknown_job_is_reported_as_an_error_of_a_view_is(host, sentry):
    dsn, events = sentry
    host.append("shop/settings.py", MAIL)
    host.append(
        "shop/settings.py",
        f"""
        import sentry_sdk
        sentry_sdk.init("{dsn}", _experiments={{"transport_compression_algo": "gzip"}})
        LOGGING = {{
            "version": 1,
            "disable_existing_loggers": False,
            "handlers": {{"file": {{"class": "logging.FileHandler", "filename": "errors.log"}},
                         "console": {{"class": "logging.StreamHandler"}}}},
            "root": {{"handlers": ["file", "console"]}},
        }}
        """,
    )
    host.write_jobs(JOBS)
    host.as_view("mail.enqueue(key='1', to='zoe.kranz'); text.enqueue(key='1', to='zoe.kranz')")
    worker = host.start_worker()
    assert host.final_states() == {"unknown": 2}
    host.stop(worker)  # the SDK sends what is left at the exit

    raised = {event["extra"]["job_type"]: event["exception"]["values"][-1] for event in events}
    assert len(events) == 2
    assert {name: (one["type"], one["stacktrace"]["frames"][-1]["function"]) for name, one in raised.items()} == {
        "billing.mail": ("LookupError", "mail"),
        "billing.text": ("TimeoutError", "text"),
    }
    for text in (mails(host), (host.folder / "errors.log").read_text()):
        assert "no mailbox for zoe.kranz" in text
        assert "no answer from zoe.kranz" in text
    assert mails(host).count("Subject: [Django] ERROR") == 2
    assert host.log.count(" ERROR ") == 2
    assert "zoe.kranz" not in host.log


@pytest.mark.parametrize("root", [[], ["console"]])
def test_admins_get_mail_if_the_project_has_only_set_a_level(host, root):
    host.append("shop/settings.py", MAIL)
    host.append(
        "shop/settings.py",
        f"""
        LOGGING = {{"version": 1, "disable_existing_loggers": False, "loggers": {{"fencewatch": {{"level": "ERROR"}}}},
                   "handlers": {{"console": {{"class": "logging.StreamHandler"}}}}, "root": {{"handlers": {root}}}}}
        """,
    )
    host.write_jobs(JOBS)
    host.as_view("mail.enqueue(key='1', to='zoe.kranz')")
    worker = host.start_worker()
    assert host.final_states() == {"unknown": 1}
    host.stop(worker)
    assert mails(host).count("Subject: [Django] ERROR") == 1
    assert host.log.count("of billing.mail is unknown") == 1


def test_a_slow_mail_server_holds_up_no_job(host):
    host.append("shop/settings.py", MAIL)
    host.append("shop/settings.py", 'EMAIL_BACKEND = "billing.slow_mail.Backend"')
    host.write(
        "billing/slow_mail.py",
        """
        import os, time
        from django.core.mail.backends.filebased import EmailBackend

        class Backend(EmailBackend):
            def send_messages(self, messages):
                while not os.path.exists("answers"):
                    time.sleep(0.01)
                return super().send_messages(messages)
        """,
    )
    host.write_jobs(JOBS)
    host.as_view("for key in range(12): text.enqueue(key=str(key), to='zoe.kranz')")  # more than the loop has threads
    worker = host.start_worker()
    host.final_states()
    assert list(host.items().values()) == [("unknown", "ambiguous:TimeoutError")] * 12

    worker.terminate()
    host.write("answers", "")
    worker.wait()
    assert mails(host).count("Subject: [Django] ERROR") == 12
