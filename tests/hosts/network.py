"""
Hosts on this machine. Each has its own network namespace, processes, disk and systemd.

A bridge joins them. It stands in a namespace of its own, with no route out, and the test's thread enters it. No
namespace has a name, so all of them end with the test's process, even if that is killed.
"""

import os
import secrets
import shutil
import signal
import subprocess
import sys
import time
import zoneinfo
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from fencewatch.demo import servers
from tests.fixtures.brokers import debian

ROOT = Path(__file__).parents[2]
SHIPPED = ROOT / "deploy/hosts"
OUTSIDE = "10.77.0.1"  # the test itself: people, producers and targets
BYTECODE = sys.pycache_prefix or f"{sys.prefix}/bytecode"
VARIABLES = {"PATH": "/opt/fencewatch/bin:/usr/sbin:/usr/bin", "LANG": "C.UTF-8", "PYTHONPYCACHEPREFIX": BYTECODE}
USERS = {"root": 0, "postgres": 901, "haproxy": 902, "rabbitmq": 903, "epmd": 904, "nobody": 65534}
UNITS = "/etc/systemd/system"


def until(is_so: Callable[[], object], what: str, *, seconds: float = 240, pause: float = 0.1) -> None:
    """Wait until something is so. The limit only ends a test that hangs."""
    deadline = time.monotonic() + seconds
    while not is_so():
        assert time.monotonic() < deadline, f"Waited in vain until {what}."
        time.sleep(pause)


def run(*command: str | Path, text: str = "") -> str:
    done = subprocess.run(command, input=text, env=VARIABLES, capture_output=True, text=True, timeout=400, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def favour(pid: int, *, nice: int) -> None:
    """
    Give a process a larger share of the processors. Real hosts have their own. Here a single process would have to
    compete with each of the hundreds of PostgreSQL.
    """
    with suppress(OSError):  # it has ended, or this kernel does not group processes by session
        os.setpriority(os.PRIO_PROCESS, pid, nice)
        Path(f"/proc/{pid}/autogroup").write_text(str(nice))


class Host:
    """A host. Its disk and its address outlast a kill."""

    def __init__(self, name: str, *, address: str, disk: Path, namespace: str, cgroup: Path) -> None:
        self.name, self.address, self.disk = name, address, disk
        self._namespace, self._cgroup = namespace, cgroup
        self._parent: subprocess.Popen[bytes] | None = None  # of its systemd

    @property
    def root(self) -> Path:
        """Its files as its processes see them, with those in /run."""
        return Path(f"/proc/{self._systemd() or 0}/root")

    def path(self, path: str) -> Path:
        return self.disk / path.lstrip("/")

    def write(self, path: str, text: str, *, only_for: str | None = None) -> None:
        self.path(path).parent.mkdir(parents=True, exist_ok=True)
        self.path(path).write_text(text)
        if only_for:
            self.path(path).chmod(0o600)
            self.run("chown", only_for, path)

    def run(self, *command: str | Path, text: str = "") -> str:
        """Run a command there, as root. Returns its output."""
        return run("nsenter", "--all", f"--target={self._systemd()}", *command, text=text)

    def add_package(self, package: str, *units: str, folders: Sequence[str], owner: str = "root") -> None:
        """Give the host the units and folders of a Debian package. Its programs are there already."""
        for unit in units:
            shutil.copy(debian(Path("/lib/systemd/system", unit), package=package), self.path(UNITS))
        self.run("install", "-d", "-o", owner, *folders)

    def install(self, *arguments: str) -> None:
        self.run("sh", SHIPPED / "install.sh", *arguments)

    def enable(self, *units: str) -> None:
        """Start units, now and with each boot. It does not wait for them."""
        self.run("systemctl", "enable", "--now", "--no-block", *units)

    def show(self, unit: str, what: str) -> str:
        return self.run("systemctl", "show", "--value", "--property", what, unit).strip()

    def log(self, unit: str) -> str:
        file = self.path(f"/var/log/{unit}.log")
        return file.read_text() if file.exists() else ""

    def boot(self) -> None:
        self._cgroup.mkdir(parents=True)
        zones = filter(os.path.isdir, zoneinfo.TZPATH)  # time zone data, which may lie outside Python's prefix
        readable = sorted({"/usr", "/etc/alternatives", "/etc/ssl", str(ROOT), sys.prefix, sys.base_prefix, *zones})
        self._parent = servers.spawn(
            [
                *("sh", "-c", 'echo $$ > "$0" && exec "$@"', self._cgroup / "cgroup.procs"),
                *("nsenter", f"--net={self._namespace}"),
                *("unshare", "--mount", "--pid", "--uts", "--ipc", "--cgroup", "--kill-child"),
                *("sh", Path(__file__).with_name("boot.sh"), self.disk, self.name, *readable),
            ],
            log=self.path("/var/log/boot.log"),
            environment=VARIABLES,
            ending=signal.SIGKILL,
        )
        until(self._has_booted, f"{self.name} has booted")

    def kill(self) -> None:
        """End all its processes at once. Its connections are reset, and new ones are refused."""
        if self._parent is None:
            return
        (self._cgroup / "cgroup.kill").write_text("1")
        self._parent.wait()
        self._parent = None
        until(lambda: "populated 0" in (self._cgroup / "cgroup.events").read_text(), f"{self.name} is dead")
        _remove(self._cgroup)

    def favour(self, *, nice: int) -> None:
        with suppress(OSError):  # it is dead
            for listing in self._cgroup.rglob("cgroup.procs"):
                for pid in listing.read_text().split():
                    favour(int(pid), nice=nice)

    def cut_off(self) -> None:
        """Drop all packets from and to it. Its processes run on, and nobody gets an error."""
        run("ip", "link", "set", self.name, "nomaster")

    def connect(self) -> None:
        run("ip", "link", "set", self.name, "master", "switch")

    def _systemd(self) -> str:
        assert self._parent is not None
        assert self._parent.poll() is None, self.log("boot")
        return Path(f"/proc/{self._parent.pid}/task/{self._parent.pid}/children").read_text().strip()

    def _has_booted(self) -> bool:
        root = self.root
        # Until the root is changed, this path leads to the files of this machine.
        return root.exists() and root.samefile(self.disk) and (root / "run/systemd/private").exists()


@contextmanager
def network(names: Sequence[str], *, folder: Path) -> Iterator[dict[str, Host]]:
    """Booted hosts, by name. Meanwhile this thread, and all that it starts, reach them and nothing else."""
    cgroup = _own_cgroup() / f"fencewatch-hosts-{secrets.token_hex(4)}"
    debian(Path("/lib/systemd/systemd"), package="systemd")
    debian(Path("/bin/ip"), package="iproute2")
    addresses = {"outside": OUTSIDE} | {name: f"10.77.0.{number}" for number, name in enumerate(names, start=10)}
    with ExitStack() as at_the_end:

        def present_namespace() -> int:
            return at_the_end.enter_context(Path("/proc/thread-self/ns/net").open()).fileno()

        def new_namespace() -> str:
            os.unshare(os.CLONE_NEWNET)
            return f"/proc/{os.getpid()}/fd/{present_namespace()}"

        at_the_end.callback(os.setns, present_namespace())
        at_the_end.callback(os.umask, os.umask(0o022))
        at_the_end.callback(_remove, cgroup)
        namespaces = {name: new_namespace() for name in (*names, "outside")}  # this thread stays in the last one
        run("ip", "link", "add", "switch", "type", "bridge")
        hosts = {}
        for name in names:
            run("ip", "link", "add", name, "up", "type", "veth", "peer", "eth0", "netns", namespaces[name])
            hosts[name] = host = Host(
                name, address=addresses[name], disk=folder / name, namespace=namespaces[name], cgroup=cgroup / name
            )
            host.connect()
            _give_address(namespaces[name], "eth0", host.address, among=addresses)
            _fill_disk(host, addresses)
            at_the_end.callback(host.kill)
            host.boot()
        _give_address(namespaces["outside"], "switch", OUTSIDE, among=addresses)
        yield hosts


def _own_cgroup() -> Path:
    """The group of this process, below which each systemd gets its own. Skips the test where hosts cannot be made."""
    if not hasattr(os, "setns"):
        pytest.skip("Hosts need a Python for Linux that has os.setns, such as Debian's.")
    if subprocess.run(["unshare", "--net", "--mount", "true"], check=False).returncode == 0:
        own = Path("/proc/self/cgroup").read_text().rpartition("0::/")[2].strip()
        for mount in Path("/proc/mounts").read_text().splitlines():
            _, place, kind, *_ = mount.split()
            if kind == "cgroup2" and os.access(Path(place, own), os.W_OK):
                return Path(place, own)
    pytest.skip("Hosts need Linux with cgroup2, and root with the right to make namespaces.")


def _remove(cgroup: Path) -> None:
    with suppress(FileNotFoundError):
        for folder, _, _ in cgroup.walk(top_down=False):
            folder.rmdir()


def _give_address(namespace: str, device: str, address: str, *, among: dict[str, str]) -> None:
    def card(of: str) -> str:
        return f"02:00:00:00:00:{int(of.rpartition('.')[2]):02x}"

    lines = ["link set lo up", f"link set {device} address {card(address)} up", f"addr add {address}/24 dev {device}"]
    # Without these, ARP would soon tell everybody that a host is cut off.
    lines += [f"neigh add {other} lladdr {card(other)} dev {device} nud permanent" for other in among.values()]
    run("nsenter", f"--net={namespace}", "ip", "-batch", "-", text="\n".join(lines))


def _fill_disk(host: Host, addresses: dict[str, str]) -> None:
    for folder in ("dev", "run", "proc", "sys", "mnt", "opt", "tmp", "var/tmp", "var/log", "srv/fencewatch"):
        host.path(folder).mkdir(parents=True)
        host.path(folder).chmod(0o1777 if folder.endswith("tmp") else 0o755)
    for link in ("bin", "sbin", "lib", "lib64"):
        host.path(link).symlink_to(f"usr/{link}")
    host.path("/opt/fencewatch").symlink_to(sys.prefix)
    host.write("/etc/machine-id", f"{secrets.token_hex(16)}\n")
    host.write("/etc/hosts", "127.0.0.1 localhost\n" + "".join(f"{at} {name}\n" for name, at in addresses.items()))
    host.write("/etc/nsswitch.conf", "hosts: files\n")
    host.write("/etc/passwd", "".join(f"{name}:x:{n}:{n}::/var/lib/{name}:/bin/sh\n" for name, n in USERS.items()))
    host.write("/etc/group", "".join(f"{name}:x:{n}:\n" for name, n in USERS.items()))
    for target in ("sysinit", "basic", "multi-user"):
        host.write(f"{UNITS}/{target}.target", "[Unit]\nAllowIsolate=yes\n")
    # Files take the place of the journal. Python may lie below /tmp, which PrivateTmp hides.
    host.write(
        f"{UNITS}/service.d/test.conf",
        f"[Service]\nStandardOutput=append:/var/log/%N.log\nBindReadOnlyPaths={ROOT}\n"
        f"Environment=LANG=C.UTF-8 PYTHONUNBUFFERED=1 PYTHONPYCACHEPREFIX={BYTECODE}\n",
    )
