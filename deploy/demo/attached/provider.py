"""The systems that the shop calls, as one mock. It drops no repeat, and counts each effect in a table.

POST /charges, /emails, /contacts, /images, /webhooks/NAME    act once more
GET /charges?reference=ID    the charges of a job        GET /    the counts        GET /report.csv    today's payments
"""

import json
import os
import sys
from typing import Any, LiteralString
from urllib.parse import parse_qs, urlsplit

import psycopg

from fencewatch.demo.world.loopback import JsonHandler, LoopbackServer

# The effects since the demo started, and how many of all effects repeat another one.
_COUNTS = """
SELECT service, count(*) FILTER (WHERE at > pg_postmaster_start_time()), count(*) - count(DISTINCT reference)
  FROM provider.calls WHERE status = 'succeeded' GROUP BY service ORDER BY service
"""
_RECORD = "INSERT INTO provider.calls (service, reference, status) VALUES (%s, %s, %s) RETURNING id"
_CHARGES = "SELECT 'ch_' || id, reference, status FROM provider.calls WHERE service = 'charges' AND reference = %s"
_PAYMENTS = """
SELECT reference || ',' || status FROM provider.calls
 WHERE service = 'charges' AND status = 'succeeded' AND at > now() - interval '1 day' ORDER BY id
"""


class Handler(JsonHandler):
    """Answers one request. All requests share the connection `database`."""

    database: psycopg.Connection[Any]

    def ask(self, statement: LiteralString, *values: str) -> list[Any]:
        return self.database.execute(statement, values).fetchall()

    def do_POST(self) -> None:
        body, service = json.loads(self.body()), self.path.split("/")[1]
        if self.path == "/webhooks/globex":  # this customer's endpoint is still down
            self.answer(503, {"reason": "down for maintenance"})
        elif body.get("card") == "overdrawn":
            self.ask(_RECORD, service, body["reference"], "declined")
            self.answer(402, {"reason": "insufficient funds"})
        else:
            self.ask(_RECORD, service, body["reference"], "succeeded")
            self.answer(201, {"status": "succeeded"})

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        if url.path == "/charges":
            found = self.ask(_CHARGES, parse_qs(url.query).get("reference", [""])[0])
            charges = [dict(zip(("id", "reference", "status"), one, strict=True)) for one in found]
            self.answer(200, {"data": charges, "has_more": False})
        elif url.path == "/report.csv":
            lines = ["reference,status", *(line for (line,) in self.ask(_PAYMENTS))]
            self.send(200, "\n".join(lines).encode(), "text/csv")
        else:
            counts = {service: {"effects": effects, "repeats": again} for service, effects, again in self.ask(_COUNTS)}
            self.answer(200 if url.path == "/" else 404, dict(counts))

    def do_DELETE(self) -> None:
        self.answer(405, {})


if __name__ == "__main__":
    Handler.database = psycopg.connect(os.environ["OBAN_DSN"], autocommit=True)
    LoopbackServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
