"""Helpers that start and stop child processes. They signal only processes that they started."""

import contextlib
import importlib.util
import os
import random
import signal
import socket
import subprocess
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fencewatch.workitems.maintenance.parent_death import tied_to_parent

START_SECONDS = 60


class ServerFailed(Exception):
    """A server failed to start or stop. The message is meant for the user."""


@dataclass
class InheritedChild:
    """A child process that was started before this process replaced its program."""

    pid: int
    returncode: int | None = None

    def poll(self) -> int | None:
        """Return the exit status, or None while the process runs."""
        if self.returncode is None:
            try:
                has_ended, status = os.waitpid(self.pid, os.WNOHANG)
            except ChildProcessError:  # the former program has reaped it
                has_ended, status = True, 0
            if has_ended:
                self.returncode = os.waitstatus_to_exitcode(status)
        return self.returncode


type Child = subprocess.Popen[bytes] | InheritedChild


def _first_outgoing_port() -> int:
    try:
        return int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    except OSError:  # not Linux
        return 32_768


# Ports for servers. They lie below the kernel's ephemeral range, so that a reconnecting client cannot take a port while
# its server restarts. Browsers refuse some ports up to 10080.
PORTS = range(10_081, max(_first_outgoing_port(), 20_000))
_given_ports = deque[int](maxlen=100)


def free_port() -> int:
    """Find a port on which no server listens, and which was not returned lately: its server may still be starting."""
    while True:
        port = random.choice(PORTS)  # noqa: S311  # a port is no secret
        if port not in _given_ports and not port_is_taken(port):
            _given_ports.append(port)
            return port


def answers_http(url: str) -> bool:
    """Return whether a web server responds at this URL, with any status."""
    import urllib.error
    import urllib.request  # it loads OpenSSL, which the supervisor does not need

    try:
        urllib.request.urlopen(url, timeout=5).close()  # noqa: S310  # loopback http
    except urllib.error.HTTPError:
        return True
    except OSError:
        return False
    return True


def port_is_taken(port: int) -> bool:
    """Return whether this loopback port cannot be bound."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return True
    return False


def _socket_for(bind: str) -> tuple[socket.socket, str | tuple[str, int]]:
    """Return a new socket and the address for a value of FENCEWATCH_BIND."""
    if bind.startswith("unix:"):
        return socket.socket(socket.AF_UNIX), bind.removeprefix("unix:").removeprefix("//")
    host, _, port = bind.rpartition(":")
    if not port.isdecimal():
        host, port = bind, "8000"  # gunicorn's default
    return socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET), (host.strip("[]"), int(port))


def why_not_bound(bind: str) -> str | None:
    """Return why no server can listen at `bind`, a value of FENCEWATCH_BIND. Gunicorn would keep retrying."""
    if not bind.rpartition(":")[2].isdecimal():  # a Unix socket, which gunicorn replaces
        return None
    probe, address = _socket_for(bind)
    with probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(address)
        except (OSError, OverflowError) as error:
            return getattr(error, "strerror", None) or str(error)
    return None


def answers_at(bind: str) -> bool:
    """Return whether a web server responds at `bind`, a value of FENCEWATCH_BIND. It asks no proxy."""
    probe, address = _socket_for(bind)
    with probe, contextlib.suppress(OSError):
        probe.settimeout(5)
        probe.connect(address)
        # A file that exists, so that the pages are not imported before somebody asks for one.
        probe.sendall(b"HEAD /static/logo.svg HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n")
        return bool(probe.recv(1))
    return False


def spawn(
    arguments: Sequence[str | Path],
    *,
    log: Path,
    environment: Mapping[str, str] | None = None,
    folder: Path | None = None,
    os_user: str | None = None,
    ending: signal.Signals = signal.SIGTERM,
) -> subprocess.Popen[bytes]:
    """Start a program, and append its output to `log`. It receives the signal `ending` when this process exits."""
    log.parent.mkdir(parents=True, exist_ok=True)
    with log.open("ab") as output:
        return subprocess.Popen(
            [str(argument) for argument in arguments],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            env=dict(environment) if environment is not None else None,
            cwd=folder,
            start_new_session=True,
            preexec_fn=tied_to_parent(ending),
            **as_user(os_user),
        )


def end(process: Child, *, how: signal.Signals = signal.SIGTERM, seconds: float = 20) -> None:
    """Send the signal `how` to a child program, and kill it after `seconds`. Always kill the rest of its process group.

    Do nothing if the program is known to have exited, because its pid may have been reused.
    """
    if process.returncode is not None:
        return
    os.kill(process.pid, how)
    # A paused process handles no signal but SIGKILL until it is continued.
    os.kill(process.pid, signal.SIGCONT)
    if not _ended(process, seconds=seconds):
        os.kill(process.pid, signal.SIGKILL)
        _ended(process, seconds=5)
    # The process is reaped by now, but its id is not given out again while its group has a member.
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGKILL)


def _ended(process: Child, *, seconds: float) -> bool:
    deadline = time.monotonic() + seconds
    while process.poll() is None:
        if time.monotonic() > deadline:
            return False
        time.sleep(0.02)
    return True


def as_user(name: str | None) -> dict[str, Any]:
    """Return subprocess arguments that run a program as this OS user, without supplementary groups."""
    if name is None:
        return {}
    import pwd

    return {"user": name, "group": pwd.getpwnam(name).pw_gid, "extra_groups": []}


def wheel(name: str) -> Path:
    """Return an installed package's directory without importing it, which could create directories and exit hooks."""
    found = importlib.util.find_spec(name)
    if found is None or found.origin is None:
        raise ServerFailed(f"The package {name.replace('_', '-')} is missing; install the package extra that has it.")
    return Path(found.origin).parent


def await_answer(process: subprocess.Popen[bytes], answers: Callable[[], bool], *, name: str, log: Path) -> None:
    """Poll `answers` until a new server responds. If it exits or times out, stop it and raise ServerFailed."""
    deadline = time.monotonic() + START_SECONDS
    try:
        while not answers():
            if process.poll() is not None:
                raise ServerFailed(f"{name} did not start: {last_lines(log)} (more in {log}).")
            if time.monotonic() > deadline:
                raise ServerFailed(f"{name} did not answer within {START_SECONDS} seconds; {log} may say why.")
            time.sleep(0.05)
    except BaseException:
        end(process)
        raise


def last_lines(log: Path, *, lines: int = 1) -> str:
    """Return the last lines of a log file."""
    return "\n".join(log.read_text(errors="replace").strip().splitlines()[-lines:])
