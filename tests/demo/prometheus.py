"""Debian's Prometheus beside a running demo, with the alert rules of deploy/monitoring."""

import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx

from fencewatch.demo import servers
from tests.demo.running import Demo
from tests.fixtures.processes import wait_until

FASTER = 10


@dataclass(frozen=True, kw_only=True)
class Prometheus:
    url: str
    process: subprocess.Popen[bytes]

    def ask(self, path: str, **parameters: str) -> Any:
        answer = httpx.get(f"{self.url}/api/v1/{path}", params=parameters, timeout=60)
        assert answer.status_code == 200, answer.text
        return answer.json()["data"]

    def query(self, query: str) -> list[dict[str, Any]]:
        found: list[dict[str, Any]] = self.ask("query", query=query)["result"]
        return found

    def firing(self) -> dict[tuple[str, str], dict[str, str]]:
        """The annotations of each alert that fires, by its name and its job type."""
        return {
            (alert["labels"]["alertname"], alert["labels"].get("job_type", "")): alert["annotations"]
            for alert in self.ask("alerts")["alerts"]
            if alert["state"] == "firing"
        }


@contextmanager
def prometheus(demo: Demo, folder: Path) -> Iterator[Prometheus]:
    """Run Prometheus as the demo's own file says. All limits are the real ones, but `for` is ten times as short."""
    config = (demo.folder / "prometheus.yml").read_text()
    folder.mkdir()
    for number, file in enumerate(re.findall(r"^  - (/.+\.yml)$", config, re.MULTILINE)):
        faster = folder / f"rules-{number}.yml"
        faster.write_text(
            re.sub(r"\bfor: (\d+)m", lambda m: f"for: {int(m[1]) * 60 // FASTER}s", Path(file).read_text())
        )
        config = config.replace(file, str(faster))
    (folder / "prometheus.yml").write_text(config)
    port = servers.free_port()
    process = servers.spawn(
        [
            *("prometheus", f"--config.file={folder / 'prometheus.yml'}", f"--storage.tsdb.path={folder / 'data'}"),
            f"--web.listen-address=127.0.0.1:{port}",
        ],
        log=folder / "prometheus.log",
    )
    try:
        running = Prometheus(url=f"http://127.0.0.1:{port}", process=process)
        wait_until(lambda: is_ready(running), what="Prometheus was ready", process=process)
        yield running
    finally:
        servers.end(process)


def is_ready(running: Prometheus) -> bool:
    try:
        return httpx.get(f"{running.url}/-/ready", timeout=2).status_code == 200
    except httpx.TransportError:
        return False
