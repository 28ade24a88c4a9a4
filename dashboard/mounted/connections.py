"""The mounted dashboard's database connections, which no setting of the host project changes."""

import datetime
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS
from django.db.utils import ConnectionHandler

from fencewatch.workitems.conf import options
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.conf.pooled import base
from fencewatch.workitems.db.guards import safe_roles, versions
from fencewatch.workitems.features.project import pairing


class Connection(base.DatabaseWrapper):
    """A connection in UTC whatever USE_TZ says. It makes the checks that `fencewatch web` makes when it starts."""

    timezone = datetime.UTC
    timezone_name = "UTC"
    _connection_pools: dict[str, Any] = {}  # Django keys its pools by alias, and the host may have the same one
    _is_schema_checked = False

    def check_settings(self) -> None:
        """Accept a time zone also without USE_TZ."""

    def connect(self) -> None:
        """Connect. Raise ImproperlyConfigured for a role that could bypass the rules, or for an unsuitable schema."""
        super().connect()
        safe_roles.refuse_bad_role(self)
        if self.alias == DASHBOARD and not Connection._is_schema_checked:
            with self.cursor() as cursor:
                why = versions.why_not_run_on(cursor)
            if why is not None:
                self.close()
                raise ImproperlyConfigured(why)
            Connection._is_schema_checked = True


class OwnConnections(ConnectionHandler):
    """A handler for the dashboard's aliases alone. It needs no alias `default`."""

    _is_paired = False

    def configure_settings(self, databases: Any) -> Any:
        complete = super().configure_settings({DEFAULT_DB_ALIAS: {}} | databases)
        return {alias: complete[alias] for alias in databases}

    def require_project(self) -> None:
        """Raise an error of `pairing` until the host's database has once been found to suit these connections."""
        if not self._is_paired:
            pairing.compare(options.DATABASE, pairing.shards_of(self.settings, DASHBOARD))
            pairing.require_together(self.settings, DASHBOARD, ["accounts"])
            self._is_paired = True

    def create_connection(self, alias: str) -> Connection:
        return Connection(self.settings[alias], alias)
