"""A fake ledger: moto's DynamoDB plus a journal on disk, because moto keeps its data only in memory.

Every accepted write is appended to the journal before the response. Startup replays the journal, then compacts it.

A posting is a write of one ledger entry. The outage `slow` delays a posting before the store handles it. Each accepted
posting adds a line to `<journal>.postings`. That file is never compacted, so an entry written twice has two lines.
"""

import base64
import io
import json
import logging
import os
import threading
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from moto.moto_server.werkzeug_app import DomainDispatcherApplication, MotoRequestHandler, create_backend_app
from werkzeug.serving import make_server

from fencewatch.demo.world.loopback import parse_arguments
from fencewatch.demo.world.outages import Held, Outages
from fencewatch.demo.world.records import postings_of, whole_lines

WRITES = {"CreateTable", "PutItem", "UpdateItem"}
POSTING = "PutItem"
Environ = dict[str, Any]
StartResponse = Callable[..., Any]
Application = Callable[[Environ, StartResponse], Iterable[bytes]]


class Journal:
    """A WSGI wrapper around the demo's in-memory DynamoDB. It logs accepted writes to a file, to survive restarts."""

    def __init__(self, *, application: Application, path: Path) -> None:
        self._application = application
        self._path = path
        self._outages = Outages()
        # One write at a time, so that the journal has the same order as the writes.
        self._lock = threading.Lock()

    def __call__(self, environ: Environ, start_response: StartResponse) -> Iterable[bytes]:
        if environ.get("PATH_INFO") == "/control":
            report = self._outages.control(environ["REQUEST_METHOD"], _body(environ))
            start_response("200 OK", [("Content-Type", "application/json")])
            return [json.dumps(report).encode()]
        target = str(environ.get("HTTP_X_AMZ_TARGET", ""))
        verb = target.rpartition(".")[2]
        if verb not in WRITES:
            return self._application(environ, start_response)
        body = _body(environ)
        environ["wsgi.input"] = io.BytesIO(body)
        if verb == POSTING and (seconds := self._outages.take(kind="slow")) is not None:
            self._outages.hold(seconds=seconds, held=Held(kind="slow", **_identity(body)))
        with self._lock:
            response = _Response()
            content = b"".join(self._application(environ, response))
            if response.status.startswith("200"):
                self._append(target=target, body=body)
                if verb == POSTING:
                    with postings_of(self._path).open("a") as postings:
                        postings.write(json.dumps(_identity(body)) + "\n")
        start_response(response.status, response.headers)
        return [content]

    def replay(self) -> None:
        """Rebuild the in-memory ledger by replaying the writes logged in its journal file, then compact that file."""
        whole_lines(postings_of(self._path))
        lines = [json.loads(line) for line in whole_lines(self._path)]
        for line in lines:
            self._call(target=line["target"], body=base64.b64decode(line["body"]))
        shorter = self._path.with_suffix(".new")
        with shorter.open("w") as journal:
            created = [line for line in lines if line["target"].endswith(".CreateTable")]
            for line in created:
                journal.write(json.dumps(line) + "\n")
                table = json.loads(base64.b64decode(line["body"]))["TableName"]
                for item in self._scan(table=table):
                    put = json.dumps({"TableName": table, "Item": item}).encode()
                    journal.write(_line(target="DynamoDB_20120810.PutItem", body=put))
        os.replace(shorter, self._path)

    def _append(self, *, target: str, body: bytes) -> None:
        with self._path.open("a") as journal:
            journal.write(_line(target=target, body=body))

    def _scan(self, *, table: str) -> Iterable[dict[str, Any]]:
        request: dict[str, Any] = {"TableName": table}
        while True:
            page = json.loads(self._call(target="DynamoDB_20120810.Scan", body=json.dumps(request).encode()))
            yield from page["Items"]
            if "LastEvaluatedKey" not in page:
                return
            request["ExclusiveStartKey"] = page["LastEvaluatedKey"]

    def _call(self, *, target: str, body: bytes) -> bytes:
        environ: Environ = {
            "REQUEST_METHOD": "POST", "SCRIPT_NAME": "", "PATH_INFO": "/", "QUERY_STRING": "",
            "SERVER_NAME": "127.0.0.1", "SERVER_PORT": "80", "SERVER_PROTOCOL": "HTTP/1.1",
            "HTTP_HOST": "127.0.0.1", "HTTP_X_AMZ_TARGET": target,
            "HTTP_AUTHORIZATION": "AWS4-HMAC-SHA256 Credential=demo/20260101/eu-central-1/dynamodb/aws4_request",
            "CONTENT_TYPE": "application/x-amz-json-1.0", "CONTENT_LENGTH": str(len(body)),
            "wsgi.input": io.BytesIO(body), "wsgi.errors": io.StringIO(), "wsgi.url_scheme": "http",
            "wsgi.version": (1, 0), "wsgi.multithread": False, "wsgi.multiprocess": False, "wsgi.run_once": False,
        }  # fmt: skip
        return b"".join(self._application(environ, _Response()))


class _Response:
    """A WSGI `start_response` callable that captures the status and headers."""

    status = ""
    headers: list[tuple[str, str]] = []

    def __call__(self, status: str, headers: list[tuple[str, str]], exc_info: object = None) -> None:
        self.status, self.headers = status, headers


def _body(environ: Environ) -> bytes:
    return bytes(environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0)))


def _identity(body: bytes) -> dict[str, str]:
    item: dict[str, dict[str, str]] = json.loads(body)["Item"]
    return {"tenant": item["tenant"]["S"], "operation": item["operation"]["S"]}


def _line(*, target: str, body: bytes) -> str:
    return json.dumps({"target": target, "body": base64.b64encode(body).decode()}) + "\n"


def main() -> None:
    """Run the demo's fake ledger server. `--record` is the path of the journal file in which it keeps its writes."""
    port, record = parse_arguments()
    logging.getLogger("werkzeug").setLevel(logging.ERROR)  # otherwise it logs every request
    store = Journal(application=DomainDispatcherApplication(create_backend_app), path=record)
    store.replay()
    server = make_server("127.0.0.1", port, store, threaded=True, request_handler=MotoRequestHandler)
    server.serve_forever()


if __name__ == "__main__":
    main()
