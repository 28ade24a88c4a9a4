"""The demo company's tenants and users, and the URLs of the services that its programs call."""

import os
from dataclasses import dataclass
from pathlib import Path

TABLES = Path(__file__).with_name("company.sql")


@dataclass(frozen=True, kw_only=True, slots=True)
class Tenant:
    """A tenant of the demo: its raw id, which the dashboard never shows, and the label that is shown instead."""

    tenant_id: str
    label: str


@dataclass(frozen=True, kw_only=True, slots=True)
class Person:
    """A dashboard user of the demo, with a role and the tenants in which it applies. Empty `tenants` means all."""

    username: str
    role: str
    tenants: tuple[str, ...] = ()


TENANTS = (
    Tenant(tenant_id="acme-eu", label="Amber"),
    Tenant(tenant_id="borealis-us", label="Birch"),
    Tenant(tenant_id="cygnus-apac", label="Cedar"),
)
PEOPLE = (
    Person(username="vera", role="viewer", tenants=("acme-eu",)),
    Person(username="otto", role="operator", tenants=("acme-eu", "borealis-us")),
    Person(username="anna", role="approver", tenants=("acme-eu", "borealis-us")),
    Person(username="petra", role="approver", tenants=("acme-eu", "borealis-us", "cygnus-apac")),
    Person(username="udo", role="auditor"),
    Person(username="ute", role="auditor", tenants=("acme-eu", "borealis-us", "cygnus-apac")),
    Person(username="omar", role="operator"),
    Person(username="alma", role="administrator"),
)
FIRST_USER = "omar"  # the login that the demo tells a newcomer to start with
# Users who only appear on the page of people, and have no password.
GUEST = Person(username="gustav", role="viewer", tenants=("borealis-us", "cygnus-apac"))  # his role has an end date
LEAVER = Person(username="lena", role="viewer", tenants=("cygnus-apac",))  # her account is closed
# .demo/env exports each user's credentials as FENCEWATCH_DEMO_<name>_USER and FENCEWATCH_DEMO_<name>_PASSWORD.
SHELL_NAMES = {
    "vera": "VIEWER",
    "otto": "OPERATOR",
    "anna": "APPROVER",
    "petra": "SECOND_APPROVER",
    "udo": "AUDITOR",
    "ute": "SECOND_AUDITOR",
    "omar": "ALL_TENANTS",
    "alma": "ADMINISTRATOR",
}

RELEASE = "shop-4.12.0"  # of the application that the workers run
LEDGER_TABLE = "ledger"
REGION = "eu-central-1"
ANY_KEY = "demo"  # the ledger's store requires an access key and accepts any


def url_of(name: str) -> str:
    """Return the URL of `payments`, `gateway` or `ledger`, which the demo passes to its programs in the environment."""
    return os.environ[f"FENCEWATCH_DEMO_{name.upper()}_URL"]
