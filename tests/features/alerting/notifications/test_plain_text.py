"""Names, codes and owners stay text in what apprise sends to each service, and links stay links."""

import email
import email.policy
import html
import json
import re
from datetime import UTC, datetime
from typing import Any
from urllib.parse import parse_qs, unquote, urlsplit

import pytest
import requests
from django.test import override_settings

from fencewatch.workitems.features.alerting.notifications import channels
from fencewatch.workitems.features.alerting.notifications.composing import message_of
from fencewatch.workitems.features.alerting.notifications.lines import AnyLine, DoubleLine, Line
from fencewatch.workitems.features.alerting.notifications.origin import Origin
from fencewatch.workitems.features.alerting.notifications.plain_text import (
    plain_cause,
    plain_url,
    plain_words,
    printable,
)
from fencewatch.workitems.queries.work.double_effects import OpenDoubles
from tests.factories.notice_receivers import mail_server

AT = datetime(2026, 3, 1, tzinfo=UTC)
TEXT = (
    "_i_ __u__ <!channel> x@everyone <@U123> @ada [pay](x.example) <a href=x>y</a> *b* ~s~ `c` &lt;\r\nBcc: \u202e\x1b"
)
MARKUP = re.compile(r"[<>\[\]*~`@\x1b\u202e]|\b_|_\b|&lt;|^Bcc", re.MULTILINE)
SERVICES = {
    "slack://TAAAAAAAA/BAAAAAAAA/CAAAAAAAAAAAAAAAAAAAAAAA": lambda sent: html.unescape(
        f"{sent['attachments'][0]['title']}\n{sent['attachments'][0]['text']}"
    ),
    f"discord://{'1' * 18}/{'t' * 64}": lambda sent: sent["content"],
    "tgram://123456789:abcdefg_hijklmnop/100": lambda sent: sent["text"],
    "workflows://chat.example:443/abcdef/signature": lambda sent: "\n".join(
        block.get("text", "") for block in sent["attachments"][0]["content"]["body"]
    ),
    f"mmost://chat.example/{'t' * 26}": lambda sent: sent["text"],
    "json://chat.example": lambda sent: f"{sent['title']}\n{sent['message']}",
}


def lines() -> list[AnyLine]:
    common: dict[str, Any] = {"job_type": TEXT[:30], "owner": TEXT, "oldest": ()}
    waiting = {"waiting": 1, "is_cut": False, "oldest_at": AT, "newest_at": AT, "checked_at": AT, **common}
    return [
        DoubleLine(doubles=OpenDoubles(count=1, since=AT, newest=AT, **common)),
        Line(state="unknown", causes=((plain_cause(TEXT), 1),), runbook="https://wiki.example/[a](b)", **waiting),
        Line(state="key_record", causes=(), **waiting),
        Line(state="statement", causes=(), **waiting),
    ]


@pytest.mark.parametrize("url", SERVICES, ids=lambda url: url.partition(":")[0])
@override_settings(URL="https://ops.example")
def test_no_service_gets_markup(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    posted = []

    def request(session: requests.Session, method: str, url: str, **given: Any) -> requests.Response:
        posted.append(json.loads(given["data"]))
        answer = requests.Response()
        answer.status_code, answer._content = 200, b"ok"
        return answer

    monkeypatch.setattr(requests.Session, "request", request)
    (sent,) = channels.send([message_of(channels.Channel(name="oncall", urls=(url,), states=()), lines(), Origin())])
    assert sent.failure is None
    text = SERVICES[url](posted[0])
    assert MARKUP.findall(text) == []
    link = next(line for line in text.splitlines() if line.startswith("https://ops.example/work/"))
    assert parse_qs(urlsplit(link).query) == {"state": ["unknown"], "type": [TEXT[:30]], "order": ["oldest"]}


def test_a_mail_gets_no_markup_and_no_further_header() -> None:
    with mail_server() as box:
        (sent,) = channels.send(
            [message_of(channels.Channel(name="oncall", urls=(box.url,), states=()), lines()[:1], Origin())]
        )
    mail = email.message_from_string(box.got[0], policy=email.policy.default)
    assert (sent.failure, mail.get_content_type(), mail["Bcc"]) == (None, "text/plain", None)
    assert "(at)ada" in mail.get_content()
    assert MARKUP.findall(f"{mail['Subject']}\n{mail.get_content()}") == []


def test_usual_names_and_addresses_stay_as_they_are() -> None:
    for owner in ("R&D (Zoë's team)", "on_call@shop.example", "#payments"):
        assert plain_words(owner) == owner
    assert plain_words("Ada <ada@shop.example>, @payments") == "Ada (ada@shop.example), (at)payments"
    assert printable("billing.pay_back") == "billing.pay_back"
    for address in ("https://ops.example/work/?type=pay_back&order=oldest#top", "http://[::1]:8000/a%20b/"):
        assert plain_url(address) == address
    assert unquote(plain_url("https://wiki.example/~ada/Pay_(EU)")) == "https://wiki.example/~ada/Pay_(EU)"
