"""The recipe for SMTP in docs/reference/providers.md, word by word: Django's `send_mail` at a real SMTP server."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

import pytest
from aiosmtpd.controller import Controller
from django.test import override_settings

from fencewatch.demo import servers
from fencewatch.workitems.jobs import Job
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.worker.reconciler import schedule
from fencewatch.workitems.worker.runner import run_one
from tests.factories.items import let_leases_run_out
from tests.factories.jobs import make_due
from tests.fixtures.processes import ROOT, WAIT_SECONDS

HANG_UP = "hang up"


@dataclass
class Mailbox:
    """A handler of aiosmtpd. `replies`: what it answers to a command instead of 250. It keeps a mail before it hangs up."""

    replies: dict[str, str] = field(default_factory=dict)
    mails: list[tuple[list[str], bytes]] = field(default_factory=list)
    tries: int = 0

    async def handle_MAIL(self, server: Any, session: Any, envelope: Any, address: str, options: Any) -> str:
        self.tries += 1
        envelope.mail_from = address
        return self.replies.get("MAIL", "250 OK")

    async def handle_RCPT(self, server: Any, session: Any, envelope: Any, address: str, options: Any) -> str:
        envelope.rcpt_tos.append(address)
        return self.replies.get("RCPT", "250 OK")

    async def handle_DATA(self, server: Any, session: Any, envelope: Any) -> str:
        reply = self.replies.get("DATA", "250 OK")
        if reply in ("250 OK", HANG_UP):
            self.mails.append((envelope.rcpt_tos, envelope.content))
        if reply == HANG_UP:
            server.transport.abort()
        return reply


@pytest.fixture
def mailbox() -> Iterator[Mailbox]:
    """A running server, to which Django sends its mail."""
    box, port = Mailbox(), servers.free_port()
    server = Controller(box, hostname="127.0.0.1", port=port, server_hostname="localhost", ready_timeout=WAIT_SECONDS)
    server.start()
    mailer = {"BACKEND": "django.core.mail.backends.smtp.EmailBackend", "OPTIONS": {"host": "127.0.0.1", "port": port}}
    try:
        with override_settings(MAILERS={"default": mailer}):
            yield box
    finally:
        server.stop()


@pytest.fixture
def send_receipt(database: Any, own_job_types: None) -> Job:
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / "docs/reference/providers.md").read_text(), re.DOTALL)
    (recipe,) = (block for block in blocks if "send_mail(" in block)
    names: dict[str, Any] = {"__name__": "billing.jobs"}
    exec(recipe, names)  # noqa: S102 our own page
    sync(job_types())
    return names["send_receipt"]


@pytest.mark.parametrize(
    ("replies", "state", "code", "mails"),
    [
        ({}, "succeeded", "done", 1),
        ({"MAIL": "550 Sender refused"}, "failed_terminal", "refused_550", 0),
        ({"RCPT": "550 No such user"}, "failed_terminal", "refused_550", 0),
        ({"DATA": "550 Looks like spam"}, "failed_terminal", "refused_550", 0),
        ({"DATA": "451 Local error"}, "unknown", "ambiguous:SMTPDataError", 0),
        ({"DATA": HANG_UP}, "unknown", "ambiguous:SMTPServerDisconnected", 1),
    ],
    ids=["delivered", "550 for the sender", "550 for the recipient", "550 for the text", "451", "reply lost"],
)
def test_a_mail_is_sent_once_and_its_item_says_what_is_known(
    replies: dict[str, str],
    state: str,
    code: str,
    mails: int,
    mailbox: Mailbox,
    send_receipt: Job,
    superuser: Any,
    tenants: tuple[str, str],
) -> None:
    mailbox.replies = replies
    receipt = {"tenant": tenants[0], "key": "receipt-17", "to": "ada@shop.example", "text": "Thank you."}
    send_receipt.enqueue(**receipt)

    assert run_one(send_receipt.definition) is not None

    # Nothing sends it again, although the server would take it now.
    mailbox.replies = {}
    assert send_receipt.enqueue(**receipt).outcome == "replay"
    let_leases_run_out(superuser)
    make_due(superuser)
    assert schedule() == 0
    assert run_one(send_receipt.definition) is None
    assert superuser.execute("SELECT state, outcome_code FROM work_item").fetchall() == [(state, code)]
    assert mailbox.tries == 1
    assert [(to, b"Thank you." in text) for to, text in mailbox.mails] == [(["ada@shop.example"], True)] * mails
