"""Look-ups at servers that are behind, slow or not trusted, and a keeper for several databases."""

import socket
import ssl
import subprocess
import threading
from contextlib import suppress

import psycopg
import pytest

from fencewatch.demo import servers
from fencewatch.workitems.features.foreign import sources
from tests.factories.plain_worker import CLAIM, INSERT
from tests.fixtures.processes import wait_until
from tests.fixtures.standby import replicated

pytestmark = [pytest.mark.long, pytest.mark.programs]

HEAD = '[job_types.refund.reconcile]\nnot_found = "did not happen"\nunique_across_tenants = true\n'
URL = HEAD + 'url = "${SYSTEM}/{operation_id}"\n'
SQL = HEAD + 'database = "${SHOP_DATABASE_URL}"\n'


def ask(job_types, operation_id="op-1"):
    return job_types[0].look_up.find({"operation_id": operation_id}).answer


def test_a_replica_can_say_only_that_it_happened(read, backup, monkeypatch):
    with replicated(backup) as pair:
        monkeypatch.setenv("SHOP_DATABASE_URL", pair.standby.url())
        declared = read(SQL + "query = \"SELECT 'paid' WHERE :operation_id = 'op-1'\"")
        assert [ask(declared, operation).verdict for operation in ("op-1", "op-2")] == ["happened", "cannot_tell"]


def test_a_logical_subscriber_can_say_only_that_it_happened(read, shop, tmp_path):
    tmp_path.chmod(0o711)
    server = servers.start_postgres(folder=tmp_path / "origin", settings={"wal_level": "logical"})
    try:
        table = "CREATE TABLE ledger AS SELECT 'op-1' AS id, 'paid' AS status"
        with psycopg.connect(server.url(), autocommit=True) as origin:
            origin.execute(f"{table}; CREATE PUBLICATION books FOR TABLE ledger")
        shop.execute(table)
        declared = read(SQL + 'query = "SELECT status FROM ledger WHERE id = :operation_id"')
        assert ask(declared, "op-2").verdict == "did_not_happen"
        stopped = "enabled = false, create_slot = false, slot_name = NONE, copy_data = false"
        shop.execute(f"CREATE SUBSCRIPTION copy CONNECTION '{server.url()}' PUBLICATION books WITH ({stopped})")
        assert [ask(declared, operation).verdict for operation in ("op-1", "op-2")] == ["happened", "cannot_tell"]
    finally:
        shop.execute("DROP SUBSCRIPTION IF EXISTS copy")
        server.stop()
        servers.erase_postgres(folder=tmp_path / "origin")


def test_a_database_that_ignores_its_timeout_is_cut_off(read, shop):
    shop.execute(
        "CREATE FUNCTION deaf(text) RETURNS text LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(60);"
        " EXCEPTION WHEN query_canceled THEN PERFORM pg_sleep(60); RETURN 'paid'; END $$"
    )
    assert ask(read(SQL + 'timeout = "1s"\nquery = "SELECT deaf(:operation_id)"')).verdict == "cannot_tell"


def test_a_reply_that_trickles_ends_at_the_timeout(read, monkeypatch):
    ends = threading.Event()

    def trickle():
        with listener.accept()[0] as connection, suppress(OSError):
            connection.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            while not ends.wait(0.1):
                connection.sendall(b" ")

    with socket.create_server(("127.0.0.1", 0)) as listener:
        monkeypatch.setenv("SYSTEM", f"http://127.0.0.1:{listener.getsockname()[1]}")
        threading.Thread(target=trickle, daemon=True).start()
        answer = ask(read(URL + 'timeout = "1s"'))
        ends.set()
    assert answer.evidence == {"error": "no reply within 1 s"}


def test_a_certificate_counts_only_if_its_authority_is_named(read, system, tmp_path, monkeypatch):
    key, certificate = tmp_path / "key.pem", tmp_path / "certificate.pem"
    command = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=pay -addext subjectAltName=IP:127.0.0.1"
    subprocess.run([*command.split(), "-keyout", key, "-out", certificate], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    system.socket = context.wrap_socket(system.socket, server_side=True)
    monkeypatch.setenv("SYSTEM", system.url.replace("http", "https"))
    assert ask(read(URL)).evidence == {"error": "the server was not reached (its certificate is not trusted)"}
    monkeypatch.setattr(sources, "_tls", sources._tls.__wrapped__)
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
    assert ask(read(URL)).verdict == "did_not_happen"


def test_each_database_gets_the_job_types_and_has_its_rows_looked_up(three, start_process, system, file):
    three.add_tenant("orient", label="Orient", to="east")
    east = three.superusers["east"]
    with east.transaction():
        east.execute("SET LOCAL ROLE fencewatch_worker")
        east.execute(INSERT, key := {"tenant": "orient", "operation": "op-1", "hash": b"h", "worker": "node-1"})
        east.execute(CLAIM, key)
        east.execute("UPDATE work_item SET state = 'unknown' WHERE state = 'claimed'")
    file.write_text(URL + 'known_success = { operation_id = "op-0", at = 2020-03-01 }')
    system.answer_to = lambda path, _: (200, {"status": "paid"}) if path in ("/op-0", "/op-1") else (404, {})
    variables = {**three.environment, "SYSTEM": system.url}
    keeper, log = start_process("-m", "fencewatch", "keeper", "--job-types", str(file), **variables)
    found = "SELECT FROM work_item WHERE state = 'succeeded' AND job_type = 'refund'"
    wait_until(lambda: east.execute(found).rowcount, what="the look-up in east", process=keeper)
    wait_until(lambda: log.read_text().count("Job types from") == 3, what="three keepers", process=keeper)
    assert not any(trouble in log.read_text() for trouble in ("another file", "starts again"))
