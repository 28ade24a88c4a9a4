"""The programs that the demo runs. Each one's environment holds only the URLs and passwords that it needs."""

import os
import shlex
import signal
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from fencewatch.demo.company import RELEASE, SHELL_NAMES
from fencewatch.demo.keys import Keys, write_private
from fencewatch.demo.supervisor import Program
from fencewatch.demo.world.records import Records
from fencewatch.workitems.features.audit.signing_keys import make_key, read_key, write_key
from fencewatch.workitems.features.project.database_setup import VARIABLES

OLD_WORKER_RESTART_SECONDS = 30.0  # long enough for the items that it held to be stalled
ONCE = float("inf")
WORKER_PROCESSES, PAYOUT_WORKER_PROCESSES = 5, 2
QUEUE = "orders"  # the broker queue on which the shops order texts to customers


@dataclass(frozen=True, kw_only=True)
class Addresses:
    """The URLs and ports of this run's servers. `database` is the superuser's DSN."""

    folder: Path
    url: str
    bind: str
    database: str
    broker: str
    payments: int
    gateway: int
    ledger: int

    @property
    def world(self) -> dict[str, int]:
        return {"payments": self.payments, "gateway": self.gateway, "ledger": self.ledger}

    def database_url(self, variable: str, *, keys: Keys) -> str:
        role = next(role for role, name in VARIABLES.items() if name == variable)
        parts = urlsplit(self.database)
        return f"postgresql://fencewatch_{role}:{keys.roles[role]}@{parts.hostname}:{parts.port}{parts.path}"


@dataclass(frozen=True, kw_only=True)
class Programs:
    """The demo's programs in start order: external services, Fencewatch itself, then producers and fault injection."""

    world: tuple[Program, ...]
    product: tuple[Program, ...]
    company: tuple[Program, ...]


def programs(addresses: Addresses, *, keys: Keys, records: Records) -> Programs:
    """Return every program of the demo."""
    shared = _shared(addresses)
    servers = _world(addresses)
    broker = {"FENCEWATCH_BROKER_URL": addresses.broker}
    roles = ("FENCEWATCH_WORKER_DATABASE_URL", "FENCEWATCH_RECONCILER_DATABASE_URL", "FENCEWATCH_KEEPER_DATABASE_URL")
    worker = shared | servers | broker | _audit(addresses) | _databases(addresses, keys, *roles)
    return Programs(
        world=(
            _server("payments", port=addresses.payments, record=records.payments, environment=shared),
            _server("gateway", port=addresses.gateway, record=records.gateway, environment=shared),
            _server("ledger", port=addresses.ledger, record=records.ledger, environment=shared),
        ),
        product=(
            Program(
                name="pages",
                arguments=("-m", "gunicorn", "--config", "python:fencewatch.dashboard.gunicorn_pages"),
                environment=shared
                | broker
                | _pages(addresses, keys)
                | _databases(addresses, keys, "FENCEWATCH_WEB_DATABASE_URL", "FENCEWATCH_ACCOUNTS_DATABASE_URL"),
            ),
            _workers("workers", processes=WORKER_PROCESSES, modules="fencewatch.demo.jobs", environment=worker),
            _workers(
                "payout workers",
                processes=PAYOUT_WORKER_PROCESSES,
                modules="fencewatch.demo.payouts",
                environment=worker,
            ),
            Program(
                name="intake",
                arguments=("-m", "fencewatch", "intake", "run", QUEUE),
                environment=shared
                | broker
                | _messages(addresses)
                | _databases(addresses, keys, "FENCEWATCH_INTAKE_DATABASE_URL"),
            ),
            Program(
                name="beat",
                arguments=("-m", "celery", "--app", "fencewatch.dashboard.celery", "beat", "--loglevel", "WARNING"),
                environment=shared | broker,
            ),
        ),
        company=(
            Program(
                name="producer",
                arguments=("-m", "fencewatch.demo.producer"),
                environment=shared | broker | _databases(addresses, keys, "FENCEWATCH_WORKER_DATABASE_URL"),
            ),
            Program(
                name="old worker",
                arguments=("-m", "fencewatch.demo.old_worker"),
                environment=shared | _databases(addresses, keys, "FENCEWATCH_WORKER_DATABASE_URL"),
                restart_seconds=OLD_WORKER_RESTART_SECONDS,
            ),
            Program(
                name="drill",
                arguments=("-m", "fencewatch.demo.first_drill"),
                environment=worker
                | _databases(addresses, keys, "FENCEWATCH_OWNER_DATABASE_URL")
                | {"FENCEWATCH_JOB_MODULES": "fencewatch.demo.drills"},
                restart_seconds=ONCE,
            ),
            Program(
                name="faults",
                arguments=("-m", "fencewatch.demo.faults"),
                environment=shared | servers | {"FENCEWATCH_SUPERUSER_URL": addresses.database},
            ),
        ),
    )


def seed_environment(addresses: Addresses, *, keys: Keys) -> dict[str, str]:
    """Return the environment for seed.py, the only program that gets the DSNs of all roles."""
    return {
        **_shared(addresses),
        **_pages(addresses, keys),
        **_databases(addresses, keys, *VARIABLES.values()),
        **_audit(addresses),
        "FENCEWATCH_SUPERUSER_URL": addresses.database,
        "FENCEWATCH_JOB_MODULES": "fencewatch.demo.jobs,fencewatch.demo.payouts",
        "FENCEWATCH_DEMO_TRENDS": os.environ.get("FENCEWATCH_DEMO_TRENDS", "1"),  # 0: no generated trends and incident
        **_world(addresses),
    }


def shell_exports(addresses: Addresses, *, keys: Keys) -> str:
    """Return the content of .demo/env, which a shell can source while the demo runs."""
    exported = {
        **_pages(addresses, keys),
        "FENCEWATCH_DEMO": "1",
        "FENCEWATCH_INSECURE_HTTP": "1",
        **{variable: addresses.database_url(variable, keys=keys) for variable in VARIABLES.values()},
        "FENCEWATCH_BROKER_URL": addresses.broker,
        **_world(addresses),
        "FENCEWATCH_DEMO_DIR": str(addresses.folder),
        "FENCEWATCH_JOB_MODULES": "fencewatch.demo.drills",
    }
    exported["WORKER_DATABASE_URL"] = exported["FENCEWATCH_WORKER_DATABASE_URL"]  # scripts for format 1 give it to psql
    for username, shell_name in SHELL_NAMES.items():
        exported[f"FENCEWATCH_DEMO_{shell_name}_USER"] = username
        exported[f"FENCEWATCH_DEMO_{shell_name}_PASSWORD"] = keys.people[username]
    return "".join(f"export {name}={shlex.quote(value)}\n" for name, value in exported.items())


def _world(addresses: Addresses) -> dict[str, str]:
    return {f"FENCEWATCH_DEMO_{name.upper()}_URL": f"http://127.0.0.1:{port}" for name, port in addresses.world.items()}


def _shared(addresses: Addresses) -> dict[str, str]:
    """Return the environment variables that all the demo's programs share."""
    inherited = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("FENCEWATCH_", "CELERY_", "PG", "AWS_", "DJANGO_"))
    }
    return inherited | {
        "DJANGO_SETTINGS_MODULE": "fencewatch.dashboard.settings",
        "PYTHONUNBUFFERED": "1",
        "FENCEWATCH_DEMO": "1",
        "FENCEWATCH_DEMO_DIR": str(addresses.folder),
        "FENCEWATCH_DEMO_PID": str(os.getpid()),
        "FENCEWATCH_INSECURE_HTTP": "1",
        "FENCEWATCH_LOG_LEVEL": "WARNING",
    }


def _pages(addresses: Addresses, keys: Keys) -> dict[str, str]:
    return {
        "FENCEWATCH_SECRET_KEY": keys.secret_key,
        "FENCEWATCH_CONTEXT_KEY": keys.context_key,
        "FENCEWATCH_METRICS_TOKEN": keys.metrics_token,
        "FENCEWATCH_ALLOWED_HOSTS": "127.0.0.1,localhost",
        "FENCEWATCH_URL": addresses.url,
        "FENCEWATCH_BIND": addresses.bind,
        "FENCEWATCH_STATIC_ROOT": str(addresses.folder / "static"),
    }


def _audit(addresses: Addresses) -> dict[str, str]:
    """Return the environment variables for signing the audit log's checkpoints and publishing them locally."""
    # Production would publish to another disk.
    published, key = addresses.folder / "published", addresses.folder / "audit.key"
    published.mkdir(exist_ok=True)
    if not key.exists():
        write_key(key, make_key("demo/audit"))
    key.with_suffix(".pub").write_text(read_key(key).public.line + "\n")
    return {"FENCEWATCH_AUDIT_PUBLISH": str(published), "FENCEWATCH_AUDIT_KEY_FILE": str(key)}


def _messages(addresses: Addresses) -> dict[str, str]:
    """Write the intake's configuration file, with the broker's password. Return the environment variable naming it."""
    file = addresses.folder / "messages.toml"
    write_private(file, f'[[source]]\nname = "{QUEUE}"\nurl = "{addresses.broker}"\nqueue = "{QUEUE}"\n')
    return {"FENCEWATCH_MESSAGES": str(file)}


def _databases(addresses: Addresses, keys: Keys, *variables: str) -> dict[str, str]:
    return {variable: addresses.database_url(variable, keys=keys) for variable in variables}


def _server(name: str, *, port: int, record: Path, environment: Mapping[str, str]) -> Program:
    module = f"fencewatch.demo.world.{name}"
    return Program(
        name=name, arguments=("-m", module, "--port", str(port), "--record", str(record)), environment=environment
    )


def _workers(name: str, *, processes: int, modules: str, environment: Mapping[str, str]) -> Program:
    celery = ("-m", "celery", "--app", "fencewatch.dashboard.celery")
    options = ("--concurrency", str(processes), "--without-gossip", "--without-mingle", "--loglevel", "WARNING")
    return Program(
        name=name,
        arguments=(*celery, "worker", *options, "--hostname", f"{name.replace(' ', '-')}@%h"),
        environment={**environment, "FENCEWATCH_JOB_MODULES": modules, "FENCEWATCH_RELEASE": RELEASE},
        # If the demo itself ends, the kernel kills these workers: their children may be paused and then ignore SIGTERM.
        ending=signal.SIGKILL,
    )
