"""The body of the job in each of the Python applications, whose command lines ../adapter.py describes."""

import json
import sys
import urllib.error
import urllib.request
from collections.abc import Callable, Mapping

URL, ROLE, BANK_URL, CONCURRENCY = (*sys.argv[1:], "", "0")[:4]


class ValidationError(Exception):
    pass


class BankError(Exception):
    pass


def pay(job: object, payload: object) -> None:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        opener.open(f"{BANK_URL}/{job}", data=json.dumps(payload).encode()).close()
    except urllib.error.HTTPError as answer:
        raise (ValidationError if answer.code == 422 else BankError)(answer.read().decode()) from None


def serve_as_client(methods: Mapping[str, Callable[..., object]]) -> None:
    for line in sys.stdin:
        method, *values = json.loads(line)
        sys.stdout.write(json.dumps(methods[method](*values)) + "\n")
        sys.stdout.flush()
