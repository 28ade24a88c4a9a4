"""Check that a process does not connect with a role that can bypass the database's rules, such as a superuser.

The check runs at startup (in Django's checks, gunicorn and Celery). It runs again on the first connection, because the
database may have been down at startup.
"""

import logging
import sys
from typing import Any, NoReturn

from django.core.exceptions import ImproperlyConfigured
from django.db import OperationalError
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db import poolers
from fencewatch.workitems.db.guards import versions
from fencewatch.workitems.db.statements import unpooled_cursor

# The environment variable of each database alias. `owner` is left out, because migrations need more privileges.
VARIABLES = {
    DASHBOARD: "FENCEWATCH_WEB_DATABASE_URL",
    "accounts": "FENCEWATCH_ACCOUNTS_DATABASE_URL",
    "worker": "FENCEWATCH_WORKER_DATABASE_URL",
    "reconciler": "FENCEWATCH_RECONCILER_DATABASE_URL",
    "keeper": "FENCEWATCH_KEEPER_DATABASE_URL",
    "intake": "FENCEWATCH_INTAKE_DATABASE_URL",
}
READERS = (DASHBOARD, "accounts")  # roles that must not write the work table
_NEED_SESSIONS = ("worker", "reconciler", "keeper")

# A member of a role counts as that role, because it could use SET ROLE. The most serious problem is reported.
ROLE = """
WITH me AS (SELECT * FROM pg_roles WHERE rolname = session_user),
     work AS (SELECT c.* FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
               WHERE c.relname = 'work_item' AND n.nspname = 'fencewatch')
SELECT me.rolname,
       CASE WHEN me.rolsuper THEN 'is a superuser'
            WHEN me.rolbypassrls THEN 'has BYPASSRLS'
            WHEN me.rolcreaterole THEN 'has CREATEROLE'
            WHEN me.rolreplication THEN 'has REPLICATION'
            WHEN EXISTS (SELECT FROM work WHERE pg_has_role(me.oid, work.relowner, 'MEMBER')) THEN 'owns the work table'
            WHEN EXISTS (SELECT FROM pg_database d
                          WHERE d.datname = current_database() AND pg_has_role(me.oid, d.datdba, 'MEMBER'))
            THEN 'owns the database'
            WHEN near.name IS NOT NULL THEN 'is a member of ' || near.name
            WHEN %s AND EXISTS (SELECT FROM work WHERE has_table_privilege(me.oid, work.oid, 'DELETE, TRUNCATE')
                                   OR has_any_column_privilege(me.oid, work.oid, 'INSERT, UPDATE'))
            THEN 'may write the work table'
       END
  FROM me
  LEFT JOIN LATERAL (SELECT string_agg(r.rolname, ', ' ORDER BY r.rolname) AS name FROM pg_roles r
                      WHERE r.oid <> me.oid AND pg_has_role(me.oid, r.oid, 'MEMBER')
                        AND NOT (%s AND r.rolname = 'fencewatch_worker')  -- a worker for some tenants
                        AND (r.rolname ~ '^(fencewatch_|pg_)' OR r.rolsuper OR r.rolbypassrls)
                    ) near ON true
"""

log = logging.getLogger(__name__)
_passed: set[tuple[str, ...]] = set()  # roles and databases that passed the check


def role_problem(alias: str, *, checks_schema: bool = False) -> str | None:
    """Return why this Django connection is unsafe, or None: its role could bypass the rules, or it lacks a session.

    With `checks_schema`, a schema that does not suit this code is a reason too.
    """
    try:
        with unpooled_cursor(alias) as cursor:
            return _role_problem(alias, cursor) or (versions.why_not_run_on(cursor) if checks_schema else None)
    except OperationalError as error:
        if alias in _NEED_SESSIONS and poolers.has_refused(error):
            return poolers.advice(VARIABLES[alias])
        raise


def _role_problem(alias: str, cursor: Any) -> str | None:
    cursor.execute(role_names.apply(ROLE), [alias in READERS, alias == "worker"])
    role, why = cursor.fetchone()
    if why is None:
        return None
    return (
        f"the role {role} in {VARIABLES[alias]} {why}, so it could bypass the database's rules. Use the role that"
        " `fencewatch roles` creates."
    )


def refuse_bad_role(connection: BaseDatabaseWrapper, **ignored: Any) -> None:
    """Raise ImproperlyConfigured if a new connection's role could bypass the database's rules.

    This receives Django's `connection_created` signal. A role that has passed is not checked again on that alias.
    """
    alias = connection.alias
    if alias not in VARIABLES:
        return
    target = (alias, *(str(connection.settings_dict[part]) for part in ("HOST", "PORT", "NAME", "USER")))
    if target in _passed:
        return
    with connection.cursor() as cursor:
        why = _role_problem(alias, cursor)
    if why is not None:
        connection.close()
        raise ImproperlyConfigured(why)
    _passed.add(target)


def listen() -> None:
    """Register a `connection_created` receiver that refuses roles that could bypass the database's rules."""
    connection_created.connect(refuse_bad_role, dispatch_uid=__name__)


def require_safe_roles(*aliases: str) -> None:
    """Exit if a Django connection in `aliases` has an overprivileged role, or the schema does not suit this code.

    If the database is unreachable, the process continues, and the role is checked on the first connection.
    """
    for alias in aliases:
        try:
            why = role_problem(alias, checks_schema=alias == aliases[0])
        except ImproperlyConfigured as error:
            _stop(str(error))
        except OperationalError:
            log.warning("the database is unreachable (%s)", alias)
            continue
        if why is not None:
            _stop(why)


def _stop(why: str) -> NoReturn:
    sys.exit(f"Fencewatch cannot start: {why}")
