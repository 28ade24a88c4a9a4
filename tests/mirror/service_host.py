"""A host on which a user other than root follows the guides, with their paths moved into one temporary folder."""

import configparser
import os
import re
import shlex
import shutil
import subprocess
import sys
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from fencewatch.demo import servers
from tests.fixtures.attach_folder import Running
from tests.fixtures.processes import ROOT, WAIT_SECONDS, wait_until
from tests.fixtures.skips import require

USER = "nobody" if os.geteuid() == 0 else None


@dataclass
class Host:
    root: Path
    stack: ExitStack
    replaced: dict[str, str]  # maps the guides' addresses and passwords to the test's
    environment: dict[str, str] = field(default_factory=dict)

    def typed(self, text: str) -> str:
        text = re.sub("|".join(map(re.escape, self.replaced)), lambda found: self.replaced[found[0]], text)
        return re.sub(r"/(etc|opt|var/lib)/fencewatch", rf"{self.root}/\1/fencewatch", text)

    def folder(self, name: str) -> Path:
        (folder := self.root / name).mkdir(parents=True, exist_ok=True)
        for one in (folder, folder.parent) if USER else ():
            shutil.chown(one, USER)
        return folder

    def install(self, command: str) -> None:
        """Install a wheel of this checkout by the guide's `command`, as the test's user, whose pip is configured."""
        opt, python = self.folder("opt"), Path(sys.base_prefix)
        if USER and not all(one.stat().st_mode & 1 for one in (python, *python.parents)):  # Python is private to root
            unused = shutil.ignore_patterns("site-packages", "test", "*.a", "*.opt-?.pyc")
            python = shutil.copytree(python, opt / "python", symlinks=True, ignore=unused)
            # Only libpython: a Python that brings its own OpenSSL would replace that of the system's programs.
            (libraries := opt / "libpython").mkdir()
            for library in python.glob("lib/libpython*"):
                (libraries / library.name).symlink_to(library)
            self.environment["LD_LIBRARY_PATH"] = str(libraries)
        build = [ROOT / ".uv/bin/uv", "build", "--wheel", "--no-build-isolation", "--python", sys.executable, "-o", opt]
        subprocess.run([*map(str, build), "--quiet", ROOT], check=True)
        locked = re.findall(r"^(\S+==.*) \\$", (ROOT / "requirements/dev.txt").read_text(), re.MULTILINE)
        (opt / "locked.txt").write_text("\n".join(locked))
        command = command.replace("/path/to/fencewatch", str(next(opt.glob("*.whl"))))
        command = command.replace("python3", f"{python}/bin/python3.{sys.version_info.minor}")
        variables = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
        variables |= {"PIP_CONSTRAINT": str(opt / "locked.txt"), "PIP_COMPILE": "false", "PIP_QUIET": "1"}
        subprocess.run(["sh", "-ec", command], cwd=opt, env=variables | self.environment, check=True)
        (opt / "fencewatch").symlink_to("venv")
        self.environment["PATH"] = f"{opt}/venv/bin:/usr/bin:/bin"
        self.environment["PYTHONPYCACHEPREFIX"] = str(self.folder("bytecode"))

    def start(self, command: str, folder: Path, **variables: str) -> Running:
        log = self.root / f"{len(list(self.root.glob('*.log')))}.log"
        words, environment = ["env", *shlex.split(self.typed(command))], self.environment | variables
        process = servers.spawn(words, log=log, environment=environment, folder=folder, os_user=USER)
        self.stack.callback(lambda: sys.stdout.write(f"$ {command}\n{log.read_text()}"))  # shown after a failure
        self.stack.callback(servers.end, process, seconds=WAIT_SECONDS)
        return Running(process, log)

    def run(self, command: str, folder: Path) -> str:
        running = self.start(command, folder)
        assert running.process.wait(WAIT_SECONDS) == 0, running.said
        return running.said

    def start_unit(self, unit: str) -> Running:
        """Let systemd check the unit, and run its command in its directory, with its environment."""
        require("systemd")
        (file := self.root / "fencewatch.service").write_text(self.typed(unit))
        said = subprocess.check_output(["systemd-analyze", "verify", file], stderr=subprocess.STDOUT, text=True)
        assert file.name not in said
        (parsed := configparser.ConfigParser()).read_string(unit)
        folder, variables = (
            Path(self.typed(parsed["Service"][key])) for key in ("WorkingDirectory", "EnvironmentFile")
        )
        environment = dict(line.split("=", 1) for line in shlex.split(variables.read_text()))
        return self.start(parsed["Service"]["ExecStart"], folder, **environment).ready()

    def start_nginx(self, site: str) -> int:
        """Serve the `server` block `site` at a free port of the loopback address, and return that port."""
        port = servers.free_port()
        folder = self.folder(f"nginx-{port}")
        assert re.findall(r"listen \S+", site) == ["listen 443"]
        site = self.typed(site).replace("listen 443", f"listen 127.0.0.1:{port}")
        paths = " ".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        (folder / "conf").write_text(f"daemon off; pid pid; events {{}} http {{ access_log off; {paths}\n{site} }}")
        running = self.start(f"{require('nginx')} -p {folder} -c conf -e stderr", folder)
        wait_until((folder / "pid").exists, what="nginx listens", process=running.process)
        return port
