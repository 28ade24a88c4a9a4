"""Builders of Django's DATABASES setting, with one alias per database role and shard."""

import re
from functools import partial
from typing import Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.db.backends.signals import connection_created
from psycopg import IsolationLevel, ProgrammingError
from psycopg.conninfo import conninfo_to_dict

from fencewatch.version import __version__
from fencewatch.workitems.conf import environment, internal_errors, role_names, sessions
from fencewatch.workitems.conf.mount import is_own_project
from fencewatch.workitems.conf.pooled_connection import PooledConnection

# The alias of the dashboard's connection, with the role `fencewatch_web`. In a host project `default` is the host's.
DASHBOARD = "fencewatch_web" if settings.configured and not is_own_project() else "default"
MAIN = "main"  # the shard that the roles' URLs point to
NAME_KEY = "fencewatch_database"  # the key under which an alias's settings hold the name of its shard
REPLICA = "replica of "  # followed by a shard's name, the alias of its replica
NAME_PATTERN = "[a-z][a-z0-9-]{0,29}"

# These are connected here, because each process with such an entry imports this module.
connection_created.connect(sessions.apply_settings)
connection_created.connect(internal_errors.watch)

# `fencewatch.worker` declares to the database's guard that this worker records `begin` before each effect.
_WORKER_SESSION = {
    "plan_cache_mode": "force_generic_plan",
    "fencewatch.worker": "stamps",
    "idle_in_transaction_session_timeout": "60s",
    "jit": "off",  # a generic plan expects to read a tenth of the queue, and would be compiled each time it runs
}


def of_workers() -> dict[str, dict[str, Any]]:
    """Return the DATABASES entries `worker`, `reconciler` and `keeper`. An entry is `{}` if its URL is unset."""
    connect = partial(_of_role, session=_WORKER_SESSION, prepare_threshold=1)
    return {
        "worker": connect("FENCEWATCH_WORKER_DATABASE_URL", "workers, producers", "worker"),
        "reconciler": connect("FENCEWATCH_RECONCILER_DATABASE_URL", "workers, keeper with job types", "reconciler"),
        "keeper": connect("FENCEWATCH_KEEPER_DATABASE_URL", "keeper, workers, beat, `fencewatch shadow`", "keeper"),
    }


def _of_role(variable: str, read_by: str, role: str, **options: Any) -> dict[str, Any]:
    return database(variable, f"{read_by}: URL of the role `fencewatch_{role}`", application=role, **options)


def require_worker_urls() -> None:
    """Raise ImproperlyConfigured unless the database URLs of the worker, reconciler and keeper roles are all set."""
    environment.required("FENCEWATCH_WORKER_DATABASE_URL", because="workers claim items with it")
    environment.required("FENCEWATCH_RECONCILER_DATABASE_URL", because="workers reconcile with it")
    environment.required("FENCEWATCH_KEEPER_DATABASE_URL", because="workers sweep with it")


def of_owner() -> dict[str, Any]:
    """Return the settings of the connection for migrations and administration, or `{}` if its URL is unset."""
    return database(
        "FENCEWATCH_OWNER_DATABASE_URL",
        "administration: URL of the role `fencewatch_migrator`",
        application="owner",
        session={},
        assume_role=role_names.of("owner"),
    )


def of_pages(*, pool: int) -> dict[str, dict[str, Any]]:
    """Return the DATABASES entries of the dashboard's two roles. An entry is `{}` if its URL is unset."""
    return {
        DASHBOARD: _of_role("FENCEWATCH_WEB_DATABASE_URL", "dashboard", "web", session=None, pool=pool),
        "accounts": _of_role("FENCEWATCH_ACCOUNTS_DATABASE_URL", "dashboard", "accounts", session=None, pool=pool),
    }


def of_all(*, pool: int = 0) -> dict[str, dict[str, Any]]:
    """Return Django's DATABASES, with an entry for each database role whose URL is set, on all shards and replicas.

    `pool` is the size of the dashboard's connection pools, per process; 0 means no pool.
    """
    by_alias = {
        **of_pages(pool=pool),
        **of_workers(),
        "intake": _of_role("FENCEWATCH_INTAKE_DATABASE_URL", "intakes", "intake", session={}),
        "owner": of_owner(),
    }
    primaries = with_others(by_alias)
    # Django requires the alias `default`. Without a URL, using it raises an error that names the variable.
    return {DASHBOARD: {"ENGINE": "fencewatch.workitems.conf.no_database"}} | primaries | replicas_of(primaries)


def replicas_of(primaries: dict[str, dict[str, Any]]) -> dict[str, dict[str, Any]]:
    """Return the DATABASES entries of the dashboard's read replicas, derived from its entries in `primaries`."""
    given = addresses("FENCEWATCH_REPLICAS", "dashboard: read replicas, as `main=host:5432/name`, separated by spaces")
    of_dashboard = {one[NAME_KEY]: one for alias, one in primaries.items() if alias.partition("@")[0] == DASHBOARD}
    if of_dashboard and given.keys() - of_dashboard.keys():
        raise ImproperlyConfigured(f"FENCEWATCH_REPLICAS may name only these databases: {', '.join(of_dashboard)}.")
    found = {}
    for name in sorted(given.keys() & of_dashboard.keys()):
        # Short timeouts, because the primary can serve the query instead.
        replica = at(of_dashboard[name], {"target_session_attrs": "any", "connect_timeout": 2} | given[name])
        if "," in replica["HOST"]:
            raise ImproperlyConfigured("FENCEWATCH_REPLICAS must name one server for each database.")
        if pool := replica["OPTIONS"].get("pool"):
            replica["OPTIONS"]["pool"] = pool | {"timeout": 2}
        del replica[NAME_KEY]
        found[REPLICA + name] = replica
    return found


def replica_lag_seconds() -> int:
    """Return the replication lag, in seconds, above which the dashboard stops reading a replica."""
    return environment.number(
        "FENCEWATCH_REPLICA_LAG_SECONDS",
        "dashboard: replication lag above which a replica is not read",
        10,
        maximum=300,
    )


def with_others(of_main: dict[str, dict[str, Any]]) -> dict[str, dict[str, Any]]:
    """Expand the DATABASES entries of the shard `main` to all shards, dropping empty entries.

    The process's own shard keeps the plain aliases, such as `worker`. The others get aliases such as `worker@east`.
    """
    others = addresses(
        "FENCEWATCH_OTHER_DATABASES", "all: the shards other than `main`, as `east=host:5432/name`, separated by spaces"
    )
    if MAIN in others:
        raise ImproperlyConfigured("FENCEWATCH_OTHER_DATABASES must give each database a name, and none may be main.")
    own = environment.text("FENCEWATCH_IN", "workers, administration: the only shard to work on") or MAIN
    if own not in (MAIN, *others):
        raise ImproperlyConfigured(f"FENCEWATCH_IN must name one of the databases: {', '.join([MAIN, *others])}.")
    return {
        alias if name == own else f"{alias}@{name}": at(found, others[name]) | {NAME_KEY: name}
        if name != MAIN
        else found
        for name in (MAIN, *others)
        for alias, found in of_main.items()
        if found
    }


def addresses(variable: str, about: str) -> dict[str, dict[str, Any]]:
    """Parse an environment variable like `east=host:5432/db west=…` into DSN parts by shard. No name means `main`."""
    return parsed_addresses(variable, environment.text(variable, about))


def parsed_addresses(variable: str, value: str) -> dict[str, dict[str, Any]]:
    """Parse `value` as `addresses` does. Raise ImproperlyConfigured, naming `variable`, if it is malformed."""
    found: dict[str, dict[str, Any]] = {}
    for word in value.strip('"').split():  # Docker keeps the quotes of an env file
        match = re.fullmatch(rf"(?:({NAME_PATTERN})=)?([^=/@]+/[^/?]+(\?.*)?)", word)
        try:
            parts = conninfo_to_dict(f"postgresql://{match[2]}") if match else {}
        except ProgrammingError:
            parts = {}
        is_valid = parts and re.fullmatch(r"[0-9,]*", str(parts.get("port", "")))
        if not match or not is_valid or parts.keys() & {"user", "password", "options"}:
            raise ImproperlyConfigured(
                f"{variable} must have the form east=host:5432/database, with spaces between several. Write names in"
                " small letters, and no role or password."
            )
        if (name := match[1] or MAIN) in found:
            raise ImproperlyConfigured(f"{variable} has {name} twice. Remove one.")
        found[name] = parts
    return found


def at(database: dict[str, Any], address: dict[str, Any]) -> dict[str, Any]:
    """Return a copy of a DATABASES entry that connects to the host, port and database name in `address` instead."""
    parts = dict(address)
    place = {"NAME": parts.pop("dbname"), "HOST": parts.pop("host", ""), "PORT": str(parts.pop("port", ""))}
    options = {name: value for name, value in database["OPTIONS"].items() if name != "hostaddr"}
    return database | place | {"OPTIONS": options | parts}


def _pool_options(size: int) -> dict[str, Any]:
    # By default the pauses between attempts to connect double for five minutes, and outlast the server's return.
    retrying = {"reconnect_timeout": 3, "reconnect_failed": _retry_if_asked}
    return {"min_size": 0, "max_size": size, "timeout": 5, "connection_class": PooledConnection, **retrying}


def _retry_if_asked(pool: Any) -> None:
    """Have a pool that has given up connecting start again, if a request has come to wait meanwhile."""
    if pool.pop_stats().get("requests_queued"):
        pool.check()


def database(
    variable: str, about: str, *, application: str, session: dict[str, str] | None, pool: int = 0, **options: Any
) -> dict[str, Any]:
    """Return a DATABASES entry for the PostgreSQL URL in an environment variable, or `{}` if the variable is unset.

    `about` describes the variable for the docs. `session` holds PostgreSQL parameters to set per session; None sets
    none, as a pooler in transaction mode requires. `pool` is the pool size per process; 0 means no pool. URL parameters
    such as sslmode are passed on.
    """
    value = environment.text(variable, about)
    if not value:
        return {}
    if not re.match(r"postgres(ql)?://", value):
        raise ImproperlyConfigured(f"{variable} must have the form postgresql://role:password@host:port/database.")
    try:
        parts = conninfo_to_dict(value)
    except ProgrammingError:
        # libpq's own message contains the URL with the password
        raise ImproperlyConfigured(f"{variable} is not a valid PostgreSQL URL.") from None
    absent = [part for part in ("user", "dbname") if not parts.get(part)]
    if absent:
        raise ImproperlyConfigured(f"{variable} must contain {' and '.join(absent)}.")
    if not re.fullmatch(r"[0-9,]*", str(parts.get("port", ""))):
        raise ImproperlyConfigured(f"{variable} has an invalid port.")
    named = {part: parts.pop(part, "") for part in ("dbname", "user", "password", "host", "port", "options")}
    # The driver's isolation level applies only to explicit transactions. Single statements use the session's default.
    pinned = {
        "default_transaction_isolation": "read committed",
        "fencewatch.software_version": __version__,  # for the audit log
    }
    if application == "keeper":
        pinned["TimeZone"] = "UTC"  # seals and notifications must not depend on a host project's TIME_ZONE or USE_TZ
    return {
        "ENGINE": "fencewatch.workitems.conf.pooled" if pool else "django.db.backends.postgresql",
        NAME_KEY: MAIN,
        sessions.SESSION_KEY: {} if session is None else pinned | session,
        sessions.MAY_SHARE_KEY: application == "intake",
        "NAME": named["dbname"],
        "USER": named["user"],
        "PASSWORD": named["password"],
        "HOST": named["host"],
        "PORT": str(named["port"] or ""),
        "TIME_ZONE": "UTC",
        "ATOMIC_REQUESTS": False,
        # Django does not allow persistent connections together with a pool.
        "CONN_MAX_AGE": 0 if pool else 60,
        "CONN_HEALTH_CHECKS": not pool,
        "DISABLE_SERVER_SIDE_CURSORS": session is None,
        "OPTIONS": {
            "application_name": f"fencewatch {application}",
            "connect_timeout": 5,
            # Detect a dead server within a minute. Keepalive times are in seconds, tcp_user_timeout in milliseconds.
            "keepalives_idle": 30,
            "keepalives_interval": 10,
            "keepalives_count": 3,
            "tcp_user_timeout": 60_000,
            **({"options": named["options"]} if named["options"] else {}),
            # Keeps parameters out of pg_stat_activity, where other sessions of the role could read them.
            "server_side_binding": True,
            "isolation_level": IsolationLevel.READ_COMMITTED,
            # With our own pool there is no pooler in between, so prepared statements are safe.
            **({"pool": _pool_options(pool), "prepare_threshold": 2} if pool else {}),
            **parts,
            **options,
        },
    }
