"""The demo's ledger (B), payment API (C) and text gateway (D), and what their records say."""

import json
import sys
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any

import httpx

from fencewatch.dashboard.embedded.processes import await_answer
from fencewatch.demo import servers
from fencewatch.demo.world.records import Records
from fencewatch.workitems.jobs.targets.conditional_store import dynamodb
from tests.soak.books import Effect, Identity


class Targets:
    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder, self._records = folder, Records(folder=folder)
        self.ports = {name: servers.free_port() for name in ("ledger", "payments", "gateway")}
        for name, port in self.ports.items():
            words = [
                "-m",
                f"fencewatch.demo.world.{name}",
                f"--port={port}",
                f"--record={getattr(self._records, name)}",
            ]
            process = servers.spawn([sys.executable, *words], log=(log := folder / f"{name}.log"))
            stack.callback(servers.end, process)
            await_answer(process, partial(servers.answers_http, self._control(name)), name=name, log=log)
        address = f"http://127.0.0.1:{self.ports['ledger']}"
        store = dynamodb(region="eu-west-1", endpoint=address, access_key="test", secret_key="test", read_timeout=120)
        with closing(store):
            keys = {"tenant": "HASH", "operation": "RANGE"}
            store.create_table(
                TableName="ledger",
                KeySchema=[{"AttributeName": name, "KeyType": kind} for name, kind in keys.items()],
                AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in keys],
                BillingMode="PAY_PER_REQUEST",
            )

    def plan_outage(self, name: str, kind: str, *, times: int) -> None:
        plan = {"kind": kind, "times": times}
        httpx.post(self._control(name), json=plan, trust_env=False, timeout=30).raise_for_status()

    def texted(self) -> set[Identity]:
        """The operations that a person finds in the gateway's record now."""
        return {effect.of for effect in _effects_in(self._records.gateway)}

    def effects(self) -> list[Effect]:
        files = (self._records.postings, self._records.payments, self._records.gateway, self.folder / "cache.jsonl")
        return [effect for file in files for effect in _effects_in(file)]

    def _control(self, name: str) -> str:
        return f"http://127.0.0.1:{self.ports[name]}/control"


def lines_of(record: Path) -> list[dict[str, Any]]:
    """The whole lines of a record that may be growing."""
    return list(map(json.loads, record.read_text().split("\n")[:-1])) if record.exists() else []


def _effects_in(record: Path) -> list[Effect]:
    named = ((line["tenant"], *line["operation"].partition("#")) for line in lines_of(record))
    return [Effect((tenant, operation), int(fence or 0)) for tenant, operation, _, fence in named]
