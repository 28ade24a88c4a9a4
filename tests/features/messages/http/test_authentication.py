"""Who may post to the intake over HTTP: tokens, signatures and clocks."""

import hashlib
import hmac
import re
from base64 import b64decode, b64encode
from typing import Any

import pytest
from django.db import connections
from django.test import Client

from fencewatch.demo import servers
from fencewatch.workitems.features.messages.http import signatures, views
from tests.factories.http_producers import (
    Response,
    Sender,
    add_sender,
    count_rows,
    message,
    post,
    send_in_process,
    with_key_of,
)
from tests.factories.items import row


def is_refused_as_unproven(answer: Response) -> bool:
    return (answer.status, answer.headers["WWW-Authenticate"], answer.body) == (
        401, "Bearer", {"outcome": "refused", "reason": "not_proven",
        "detail": "The token is not valid, or the signature was not made with its key for exactly this body."},
    )  # fmt: skip


def test_every_request_that_does_not_prove_its_sender_gets_the_same_answer(
    client: Client, sender: Sender, tenants: tuple[str, str], superuser: Any
) -> None:
    body = message()
    good = sender.signed(body)
    other, revoked, expired = (add_sender(tenants[0], label=label) for label in ("other", "revoked", "expired"))
    superuser.execute("UPDATE producer_token SET revoked_at = clock_timestamp() WHERE token_id = %s", [revoked.number])
    superuser.execute("UPDATE producer_token SET expires_at = clock_timestamp() WHERE token_id = %s", [expired.number])
    later = str(int(good["webhook-timestamp"]) + 1)
    tries = {
        "another body": send_in_process(client, body + b" ", good),
        "another id": send_in_process(client, body, good | {"webhook-id": "msg_2"}),
        "another timestamp": send_in_process(client, body, good | {"webhook-timestamp": later}),
        "another key": post(client, with_key_of(sender, other), body),
        "another token": post(client, with_key_of(other, sender), body),
        "an unknown token": send_in_process(client, body, good | {"Authorization": "Bearer fwp_" + "x" * 43}),
        "no ASCII": send_in_process(client, body, good | {"Authorization": "Bearer fwp_é"}),
        "a revoked token": post(client, revoked, body),
        "an expired token": post(client, expired, body),
        "no signature of v1": send_in_process(client, body, good | {"webhook-signature": good["webhook-signature"].replace("v1,", "v2,")}),
        "half a signature": send_in_process(client, body, good | {"webhook-signature": good["webhook-signature"][:-4]}),
        "the bare version": send_in_process(client, body, good | {"webhook-signature": "v1,"}),
        "no text": send_in_process(client, body, good | {"webhook-signature": "v1,é \x7f"}),
    }  # fmt: skip
    assert {name for name, answer in tries.items() if not is_refused_as_unproven(answer)} == set()
    assert (count_rows("work_item"), count_rows("intake_rejected")) == (0, 0)
    assert send_in_process(client, body, good).status == 201


@pytest.mark.parametrize(
    ("overrides", "sentence"),
    [
        ({"Authorization": None}, "A request needs the headers Authorization"),
        ({"Authorization": "Basic eA=="}, "A request needs the headers Authorization"),
        ({"Authorization": "Bearer"}, "A request needs the headers Authorization"),
        ({"webhook_id": None}, "A request needs the headers Authorization"),
        ({"webhook_timestamp": None}, "A request needs the headers Authorization"),
        ({"webhook_signature": None}, "A request needs the headers Authorization"),
        ({"message_id": "a.1"}, "none of them a full stop"),
        ({"message_id": "a" * 201}, "1 to 200 visible"),
        ({"webhook_timestamp": "yesterday"}, "whole Unix seconds"),
        ({"webhook_timestamp": "-1"}, "whole Unix seconds"),
        ({"webhook_timestamp": "1e9"}, "whole Unix seconds"),
        ({"webhook_timestamp": "٣"}, "whole Unix seconds"),
        ({"seconds": -400}, r"40\d seconds behind this server's clock; 300 are allowed, so that nobody who captured"),
        ({"seconds": 400}, r"(39\d|400) seconds ahead of this server's clock"),
        ({"webhook_timestamp": "9" * 12}, r"seconds ahead of this server's clock"),
    ],
)
def test_the_answer_names_the_header_that_is_missing_or_wrong(
    overrides: dict[str, Any], sentence: str, client: Client, sender: Sender
) -> None:
    answer = post(client, sender, message(), **overrides)
    assert (answer.status, count_rows("work_item")) == (401, 0)
    assert re.search(sentence, answer.body["detail"])


def test_a_clock_may_be_off_by_minutes(client: Client, sender: Sender) -> None:
    assert [post(client, sender, message(), seconds=seconds).status for seconds in (-290, 290)] == [201, 200]


def test_one_valid_signature_is_enough_while_a_producer_changes_keys(
    client: Client, sender: Sender, tenants: tuple[str, str]
) -> None:
    body = message()
    other = with_key_of(sender, add_sender(tenants[0]))
    mine, theirs = (signer.signed(body, seconds=0) for signer in (sender, other))
    theirs["webhook-timestamp"] = mine["webhook-timestamp"]
    for header in (
        f"{theirs['webhook-signature']} {mine['webhook-signature']}",
        f"v1a,x= {mine['webhook-signature']} v1,x",
    ):
        assert send_in_process(client, body, mine | {"webhook-signature": header}).status in {201, 200}
    many = " ".join([theirs["webhook-signature"]] * signatures.MAX_SIGNATURES + [mine["webhook-signature"]])
    assert is_refused_as_unproven(send_in_process(client, body, mine | {"webhook-signature": many}))


def test_a_few_lines_of_code_can_make_a_signature(client: Client, sender: Sender) -> None:
    body = message()
    headers = sender.signed(body)
    signed_text = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
    signature = hmac.new(b64decode(sender.key.partition("_")[2]), signed_text, hashlib.sha256).digest()
    assert headers["webhook-signature"] == "v1," + b64encode(signature).decode()
    assert send_in_process(client, body, headers).status == 201


def test_a_captured_request_that_is_sent_again_in_time_changes_nothing(
    client: Client, sender: Sender, tenants: tuple[str, str]
) -> None:
    body = message()
    captured = sender.signed(body)
    assert send_in_process(client, body, captured).status == 201
    before = row(tenants[0])
    assert [send_in_process(client, body, captured).status for _ in range(5)] == [200] * 5
    assert row(tenants[0]) == before
    assert (count_rows("work_item"), count_rows("payload"), count_rows("work_event")) == (1, 1, 1)


def test_an_unknown_token_takes_the_same_comparison_as_a_known_one(
    client: Client, sender: Sender, monkeypatch: pytest.MonkeyPatch
) -> None:
    compared: list[bytes] = []
    is_signed = signatures.is_signed

    def watched(*, key: bytes, **options: Any) -> bool:
        compared.append(key)
        return is_signed(key=key, **options)

    monkeypatch.setattr(signatures, "is_signed", watched)
    body = message()
    post(client, sender, body)
    send_in_process(client, body, sender.signed(body) | {"Authorization": "Bearer fwp_nobody"})
    assert len(compared) == 2
    assert compared[0] != compared[1]


def test_without_the_database_no_message_is_taken_in_and_the_sender_may_try_again(
    client: Client, sender: Sender, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as away:
        away.setitem(connections["intake"].settings_dict, "PORT", str(servers.free_port()))
        connections["intake"].close()
        answer = post(client, sender, message())
        assert (answer.status, answer.body["outcome"], answer.headers["Retry-After"]) == (503, "unavailable", "5")
    assert (count_rows("work_item"), count_rows("intake_rejected")) == (0, 0)
    assert post(client, sender, message()).status == 201
    assert count_rows("work_item") == 1


def test_an_internal_error_is_answered_without_its_details(
    client: Client, sender: Sender, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: Any, **__: Any) -> Any:
        raise RuntimeError("canary-detail")

    with monkeypatch.context() as broken:
        broken.setattr(views, "store_messages", fail)
        answer = post(client, sender, message())
    assert (answer.status, answer.body["outcome"]) == (500, "unavailable")
    assert "canary" not in str(answer)
    assert post(client, sender, message()).status == 201
