"""The check reads a payload only from the declared place, and keeps none of its values."""

import base64
import hashlib
import json
from urllib.parse import quote

import pytest

from fencewatch.workitems.worker.payload_checker import TakenCheck
from tests.fixtures.aws import client_of

BODY = b'{"cents": 5, "to": "jane@example.org"}'
DIGEST = hashlib.sha256(BODY).digest()
HEAD = "[job_types.refund.payloads]\n"
URL = HEAD + 'url = "${SYSTEM}/files/{payload_ref}"\n'
BUCKET = HEAD + 'bucket = "s3://ours/files/{payload_ref}"\nendpoint = "${SYSTEM}"\n'
SQL = HEAD + 'database = "${SHOP_DATABASE_URL}"\n'
SCHEMA = 'schema = { properties = { cents = { type = "integer", minimum = %d } } }\n'


@pytest.fixture
def check(read, monkeypatch):
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "test")
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")

    def check(text, reference="2026/1.json", stored=DIGEST, tenant_id="north"):
        item = {"tenant_id": tenant_id, "operation_id": "op-1", "payload_ref": reference, "payload_hash": stored}
        checked = read(text)[0].payloads.check(TakenCheck(check_id=1, owner="", job_type="", op_digest=b"", **item))
        assert not any(private in json.dumps(checked.findings) for private in ("jane", "127.0.0.1", "1.json"))
        return checked

    return check


@pytest.mark.parametrize(
    ("more", "stored", "reason"),
    [
        ("", DIGEST, None),
        ("", DIGEST.hex().encode(), None),
        ("", DIGEST.hex().upper().encode(), None),
        ("", base64.b64encode(DIGEST), None),
        ('hash = "SHA-512"', hashlib.sha512(BODY).digest(), None),
        ('hash = "md5"', DIGEST, "hash_mismatch"),
        ("", DIGEST[:16], "hash_mismatch"),
        (SCHEMA % 1, DIGEST, None),
        (SCHEMA % 10, DIGEST, "schema_invalid"),
        (SCHEMA % 10, bytes(32), "hash_mismatch"),
        (f"max_bytes = {len(BODY)}", DIGEST, None),
        (f"max_bytes = {len(BODY) - 1}", DIGEST, "unparseable"),
    ],
)
def test_hash_schema_and_size_decide(check, system, more, stored, reason):
    system.answers(200, BODY)
    checked = check(URL + more, stored=stored)
    assert checked.reason == reason
    assert (checked.hash_found == stored) == (reason in (None, "schema_invalid"))


def test_the_preview_names_faults_and_declared_keys(check, system):
    system.answers(200, BODY)
    findings = check(URL + SCHEMA % 10).findings
    assert findings["faults"] == [{"path": "/cents", "rule": "minimum", "detail": "10"}]
    assert [member["key"] for member in findings["structure"]["members"]] == ["cents", "undeclared key of 2 characters"]


def test_a_required_key_counts_as_declared(check, system):
    system.answers(200, BODY)
    members = check(URL + 'schema = { required = ["cents"] }').findings["structure"]["members"]
    assert [member["declared"] for member in members] == [True, False]


def test_only_a_payload_with_a_schema_has_to_be_json(check, system):
    system.answers(200, b"<refund/>")
    stored = hashlib.sha256(b"<refund/>").digest()
    assert check(URL, stored=stored).reason is None
    assert check(URL + "schema = {}", stored=stored).findings["rule"] == "json"


@pytest.mark.parametrize(("status", "tries_again"), [(404, False), (403, True), (503, True)])
def test_a_store_that_fails_has_not_said_that_the_payload_is_missing(check, system, status, tries_again):
    system.answers(status, BODY)
    assert check(URL).findings == ({"not_read": f"HTTP {status}", "try_again": True} if tries_again else {})


@pytest.mark.parametrize("text", [URL, BUCKET], ids=["url", "bucket"])
def test_a_reference_leads_nowhere_else(check, system, other_system, descriptions_are_read_once, text):
    other = other_system.url.removeprefix("http://")
    refused = [other_system.url, f"//{other}/x", "/private", "../private", "a/../../private", "..\\private", "..", ""]
    refused += [
        "%2e%2e/private",
        f"{system.url}/private",
        f"{system.url}/files/%2e%2e/private",
        f"{system.url}@{other}",
    ]
    refused += ["s3://theirs/files/x", "s3://ours/private", "s3://ours/files/../private", "s3://ours/files//x"]
    for reference in refused:
        assert "declared" in check(text, reference).findings["not_read"], reference
    assert system.paths == []
    system.answers(307, headers={"Location": other_system.url})
    assert check(text, f"@{other}/x?y#z").findings["try_again"]
    assert [path.removeprefix("/ours") for path in system.paths] == [f"/files/%40{quote(other)}/x%3Fy%23z"]
    assert other_system.paths == []


def test_a_reference_may_be_a_whole_address_or_have_a_prefix(check, system):
    check(URL, f"{system.url}/files/a%20b/1.json")
    check(URL + 'strip_prefix = "blob://"', "blob://a b/1.json")
    assert system.paths == ["/files/a%20b/1.json"] * 2


def test_a_payload_in_a_bucket(check, aws_url, bucket):
    client_of(aws_url).put_object(Bucket=bucket.bucket, Key="north/a b/1.json", Body=BODY)
    text = f'{HEAD}bucket = "s3://{bucket.bucket}/{{tenant_id}}/{{payload_ref}}"\nendpoint = "{aws_url}"\n'
    assert check(text, "a b/1.json").reason is None
    assert check(text, f"s3://{bucket.bucket}/north/a b/1.json").reason is None
    assert check(text, "a b/1.json", tenant_id="south").reason == "payload_missing"
    assert "slash" in check(text, "1.json", tenant_id="north/a b").findings["not_read"]
    assert "larger than 5 bytes" in check(text + "max_bytes = 5", "a b/1.json").findings["not_read"]


@pytest.mark.parametrize(
    ("columns", "more", "reason", "not_read"),
    [
        ("body", "", None, None),
        ("body::bytea", "", None, None),
        ("body::json", "", None, None),
        ("body::jsonb", "", "hash_mismatch", None),
        ("NULL::text", "", "payload_missing", None),
        ("body", "max_bytes = 5", "unparseable", "it is larger than 5 bytes"),
        ("ref, body", "", "payload_missing", "the query returns 2 columns instead of one"),
        ("unnest(ARRAY[body, body])", "", "payload_missing", "the query returns several rows"),
    ],
)
def test_a_payload_in_a_table(check, shop, columns, more, reason, not_read):
    shop.execute("CREATE TABLE payload AS SELECT '2026/1.json' AS ref, %s::text AS body", [BODY.decode()])
    checked = check(f'{SQL}query = "SELECT {columns} FROM payload WHERE ref = :payload_ref"\n{more}')
    assert (checked.reason, checked.findings.get("not_read")) == (reason, not_read)
