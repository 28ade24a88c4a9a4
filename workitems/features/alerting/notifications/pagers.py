"""The services at which a message opens an incident, and how each one names and resolves an incident."""

from collections.abc import Mapping
from dataclasses import dataclass
from importlib import import_module
from typing import Any
from urllib.parse import quote

import requests


@dataclass(frozen=True)
class Pager:
    """How to drive one of apprise's plugins."""

    key: str  # its attribute for the incident's key, or "" if it can resolve no incident
    resolving: Mapping[str, str]  # the attributes that make it resolve


_USUAL = Pager("dedup", {"action": "resolve"})
_PAGERS = {
    **dict.fromkeys(("pagerduty", "firehydrant", "ilert", "incidentio", "opsimate", "squadcast"), _USUAL),
    "goalert": Pager("dedup", {"action": "close"}),
    "pagertree": Pager("thirdparty", {"action": "resolve"}),
    "signl4": Pager("external_id", {"status": "resolved"}),
    "splunk": Pager("entity_id", {"action": "recovery"}),
    **dict.fromkeys(("opsgenie", "jira"), Pager("alias", {})),  # see close_by_alias
    **dict.fromkeys(("betterstack", "spike", "xmatters"), Pager("", {})),
}


def pager_of(service: Any) -> Pager | None:
    """Return how to handle the incidents of an apprise service, or None if it has none, like a chat or a log."""
    return None if getattr(service, "mode", "") == "logs" else _PAGERS.get(_plugin(service))


def own_key(service: Any) -> str:
    """Return the key by which a pager's URL asks for one incident for everything, or ""."""
    pager = pager_of(service)
    key = getattr(service, pager.key) if pager and pager.key else ""
    is_default = _plugin(service) == "splunk" and key == f"{service.app_id}/{service.routing_key}"
    return "" if is_default else key or ""


def close_by_alias(service: Any) -> str | None:
    """Close an alert of Opsgenie or Jira. Return the kind of failure, or None.

    Apprise can close only the alerts that its own storage remembers, and notifiers share no such storage.
    """
    addresses = getattr(import_module(type(service).__module__), f"{_plugin(service).upper()}_API_LOOKUP")
    answer = requests.post(
        f"{addresses[service.region_name]}/{quote(service.alias, safe='')}/close",
        params={"identifierType": "alias"},
        json={"source": service.app_id},
        headers={"Authorization": f"GenieKey {service.apikey}"},
        timeout=service.request_timeout,
        verify=service.verify_certificate,
        allow_redirects=False,
    )
    return None if answer.status_code in (200, 202) else f"answered {answer.status_code}"


def _plugin(service: Any) -> str:
    return type(service).__name__.removeprefix("Notify").lower()
