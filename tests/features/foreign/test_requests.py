"""A lookup's request: its body, its token, and the mistakes that a file can make about them."""

import base64
import json
from urllib.parse import parse_qs

import pytest

from fencewatch.workitems.features.foreign.toml_file import BadFile
from tests.factories.lookups import DOUBT, YES, row

HEAD = "[job_types.refund.reconcile]\nunique_across_tenants = true\n"
GET = HEAD + 'url = "${SYSTEM}/refunds/{operation_id}"\n'
POST = HEAD + 'url = "${SYSTEM}/find"\nmethod = "POST"\nmatch = "url"\n'
OAUTH = (
    GET
    + 'oauth = { token_url = "${OTHER_SYSTEM}/token", client_id = "ops", client_secret = "${SECRET}", scope = "read" }'
)


@pytest.fixture
def asker(read, system, monkeypatch):
    monkeypatch.setenv("SECRET", "hunter-two")
    system.answers(200, {"id": "re_1", "status": "paid"})

    def asker(text):
        look_up = read(text)[0].look_up
        return lambda *ids: look_up.find(row(*ids).values).answer

    return asker


def test_a_value_stays_text_in_a_body(asker, system):
    odd = 'a"b&c=\\ é{x}'
    as_json = asker(POST + 'body = { query = "query { refund { id } }", ids = ["{operation_id}"], limit = 5 }')
    assert as_json(odd).verdict == asker(POST + 'body = "ref={operation_id}"')(odd).verdict == YES
    assert json.loads(system.bodies[0]) == {"query": "query { refund { id } }", "ids": [odd], "limit": 5}
    assert parse_qs(system.bodies[1].decode()) == {"ref": [odd]}
    assert [one["Content-Type"] for one in system.headers] == ["application/json", "application/x-www-form-urlencoded"]


@pytest.mark.parametrize(
    "text",
    [POST + "body.query = \"ref = '{operation_id}'\"", POST.replace("/find", "?q=ref:%27{operation_id}%27")],
)
def test_a_value_cannot_leave_the_quotes_of_a_search(asker, system, text):
    assert [asker(text)(one).verdict for one in ("x' OR ref != '", "x")] == [DOUBT, YES]
    assert len(system.paths) == 1


def test_a_prefix_is_stripped_or_nothing_is_asked(asker, system):
    ask = asker(GET + 'strip_prefix = "refund-"')
    assert ([ask(one).verdict for one in ("refund-7", "7")], system.paths) == ([YES, DOUBT], ["/refunds/7"])


@pytest.mark.parametrize(("expires_in", "sent"), [(3_600, ["t1", "t1", "t1", "t2"]), (1, ["t1", "t2", "t3"])])
def test_a_token_is_kept_until_it_expires_or_is_refused(asker, system, other_system, expires_in, sent):
    other_system.answer_to = lambda *_: (200, {"access_token": f"t{len(other_system.paths)}", "expires_in": expires_in})
    ask = asker(OAUTH)
    assert ask().verdict == ask().verdict == YES
    system.answer_to = lambda *_: (401, {}) if system.headers[-1]["Authorization"] == "Bearer t1" else system.reply
    assert ask().verdict == YES
    assert [one["Authorization"].removeprefix("Bearer ") for one in system.headers] == sent
    assert other_system.headers[0]["Authorization"] == f"Basic {base64.b64encode(b'ops:hunter-two').decode()}"
    assert parse_qs(other_system.bodies[0].decode()) == {"grant_type": ["client_credentials"], "scope": ["read"]}


def test_a_refused_client_cannot_tell(asker, system, other_system):
    other_system.answers(404, {"error": "hunter-two is wrong"})
    answer = asker(OAUTH.replace('scope = "read"', 'auth_method = "client_secret_post"'))()
    assert (answer.evidence, system.paths) == ({"error": "token_url gave no access token (HTTP 404)"}, [])
    assert parse_qs(other_system.bodies[0].decode())["client_secret"] == ["hunter-two"]


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (GET + 'body = "a=b"', 'needs method = "POST"'),
        (GET + 'method = "DELETE"', "method must be one of"),
        (POST + """body = '{"ref": "{operation_id}"}'""", "must be a table for JSON"),
        (POST + "body.since = 2026-01-01", "Put it in quotes"),
        (OAUTH.replace("${SECRET}", "hunter-two"), "holds a secret"),
        (GET + 'oauth.client_id = "ops"', "needs token_url and client_secret"),
        (GET + 'match = "query"', 'match must be "url", or a table'),
        (GET + "paging = 100", "paging must be { size = 100 }"),
        (GET + 'paging = { size = 10, next = "next" }', "paging must be { size = 100 }"),
        (GET + "paging.size = 0", "size must be from 1"),
        (GET + 'same_for_all_attempts = ["{key}"]', "placeholders, without braces: operation_id"),
        (GET + 'known_success = "hunter"', 'known_success = { operation_id = "…", at = YYYY-MM-DD }'),
        (GET + 'known_success = { operation_id = "hunter", at = "2026-03-01" }', "without quotes: at = 2026-03-01"),
        (GET + 'match.type = "refund"', "match must have {operation_id}"),
        (GET.replace("unique_across_tenants = true", "").replace("operation_id", "key"), "have the same key"),
    ],
)
def test_a_mistake_is_refused_with_its_cause(asker, other_system, text, cause):
    with pytest.raises(BadFile, match=r"line \d") as refused:
        asker(text)
    assert cause in str(refused.value)
    assert "hunter" not in str(refused.value)
