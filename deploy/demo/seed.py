"""Idempotent setup of the demo's database: roles, tables, tenants, users and job types.

It is a separate program because it needs Django settings for every role, which are known only once the demo has
started.
"""

import datetime
import json
import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import django
import psycopg
from botocore.exceptions import ClientError
from django.conf import settings
from django.core.management import call_command
from django.db import connections, transaction

from fencewatch.demo import keys
from fencewatch.demo.company import (
    ANY_KEY,
    GUEST,
    LEAVER,
    LEDGER_TABLE,
    PEOPLE,
    REGION,
    TABLES,
    TENANTS,
    Person,
    url_of,
)

if TYPE_CHECKING:
    from types_boto3_dynamodb import DynamoDBClient

# The readiness attestations of the company's job types. The newest job type lacks its data flow review, so it is a
# no-go until the auditor udo confirms one.
ATTESTATIONS = {
    "end_to_end_owner": "{owner}",
    "runbook": "{runbooks}",
    "alert_route": "omar, by the overview",
    "retention_owner": "udo",
    "data_flow_review": "udo, with the list of systems that get names, numbers and amounts",
}
NOT_REVIEWED = ("assistant.offer", "data_flow_review")
GUEST_DAYS = 30
LEGACY_PROGRESS_SECONDS = 15  # so that an old worker without progress shows within the demo's first minute


def main() -> None:
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "fencewatch.dashboard.settings")
    demo_keys = keys.load(folder=Path(os.environ["FENCEWATCH_DEMO_DIR"]))
    django.setup()
    from fencewatch.demo import audit_history, past
    from fencewatch.workitems.jobs.targets.conditional_store import dynamodb

    _print_step("roles")
    _make_roles(demo_keys)
    _print_step("tables")
    call_command("migrate", database="owner", verbosity=0, interactive=False)
    with connections["owner"].cursor() as cursor:
        cursor.execute(TABLES.read_text())
    _print_step("tenants, users")
    users = _add_company(demo_keys)
    _print_step("generated audit log")  # before anything else writes an entry
    with psycopg.connect(os.environ["FENCEWATCH_SUPERUSER_URL"], autocommit=True) as superuser:
        audit_history.generate(superuser)
    _print_step("rights, job types")
    _add_rights(users)
    add_guest_and_leaver()
    with connections["owner"].cursor() as cursor:
        legacy = json.dumps({"name": "legacy", "progress_seconds": LEGACY_PROGRESS_SECONDS})
        cursor.execute("SELECT fencewatch.put_job_type(%s::jsonb)", [legacy])
    call_command("sync_job_types", stdout=sys.stderr)
    _add_attestations()
    make_ledger(dynamodb(region=REGION, endpoint=url_of("ledger"), access_key=ANY_KEY, secret_key=ANY_KEY))
    if os.environ["FENCEWATCH_DEMO_TRENDS"] != "0":
        _print_step("generated trends")
        with psycopg.connect(os.environ["FENCEWATCH_SUPERUSER_URL"], autocommit=True) as superuser:
            past.generate(superuser)
    _print_step("static files")
    call_command("collectstatic", interactive=False, verbosity=0)


def _print_step(step: str) -> None:
    """Print the name of a step. The demo reads it and shows it with the step's duration."""
    print(step, flush=True)


def _make_roles(demo_keys: keys.Keys) -> None:
    from fencewatch.workitems.db.guards.role_script import script

    # psycopg's types accept bytes, but no str that is not a literal.
    with psycopg.connect(os.environ["FENCEWATCH_SUPERUSER_URL"]) as connection:
        connection.execute(script(passwords=demo_keys.roles).encode())


def _add_company(demo_keys: keys.Keys) -> dict[Person, int]:
    """Add the tenants and users, and return the users' ids."""
    from fencewatch.workitems.db.tenancy import add_tenant, install_context_key

    assert settings.CONTEXT_KEY is not None  # programs.seed_environment sets it
    install_context_key(key=settings.CONTEXT_KEY)
    with connections["owner"].cursor() as cursor:
        cursor.execute("SELECT tenant_id FROM fencewatch.tenant")
        existing = {tenant_id for (tenant_id,) in cursor.fetchall()}
    for tenant in TENANTS:
        if tenant.tenant_id not in existing:
            add_tenant(tenant_id=tenant.tenant_id, label=tenant.label)
    return {person: _add_user(person, password=demo_keys.people[person.username]) for person in PEOPLE}


def _add_rights(users: dict[Person, int]) -> None:
    from fencewatch.workitems.db.tenancy import add_membership
    from fencewatch.workitems.features.retention.rules import name_owner

    name_owner("udo", reason="added by the demo")
    for person, user_id in users.items():
        for tenant_id in person.tenants or (None,):
            add_membership(user_id=user_id, tenant_id=tenant_id, role=person.role)


def add_guest_and_leaver() -> None:
    """Add a user whose role ends in a month and one whose account is closed, unless an earlier start has."""
    from django.contrib.auth.models import User

    from fencewatch.workitems.db.statements import execute, fetch_value
    from fencewatch.workitems.db.tenancy import add_membership

    today = fetch_value("SELECT date_trunc('day', clock_timestamp(), 'UTC')", using="owner")
    for person, until, why in (
        (GUEST, today + datetime.timedelta(days=GUEST_DAYS), "helps support for a month"),
        (LEAVER, None, "joins the team"),
    ):
        user, is_new = User.objects.using("accounts").get_or_create(
            username=person.username, defaults={"password": "!", "email": _email(person)}
        )
        if not is_new:
            continue
        for tenant_id in person.tenants:
            add_membership(user_id=user.pk, tenant_id=tenant_id, role=person.role, until=until, reason=why)
        if person is LEAVER:
            with transaction.atomic(using="owner"):
                execute("SELECT set_config('fencewatch.reason', 'has left the company', true)", using="owner")
                sql = "UPDATE fencewatch.auth_user SET closed_at = clock_timestamp() WHERE id = %s"
                execute(sql, [user.pk], using="owner")


def _email(person: Person) -> str:
    return f"{person.username}@example.com"


def _add_attestations() -> None:
    from fencewatch.workitems.features.alerting.runbooks import site
    from fencewatch.workitems.features.readiness.attestations import Attestation, confirm_by_command
    from fencewatch.workitems.models import JobType, Statement
    from fencewatch.workitems.states import LEGACY

    if Statement.objects.using("owner").exists():
        return
    said = [
        Attestation(job_type=row.name, kind=kind, says=says.format(owner=row.owner, runbooks=f"{site()}runbooks/"))
        for row in JobType.objects.using("owner").exclude(name=LEGACY)
        for kind, says in ATTESTATIONS.items()
        if (row.name, kind) != NOT_REVIEWED
    ]
    confirm_by_command(said, months=12)


def _add_user(person: Person, *, password: str) -> int:
    from django.contrib.auth.models import User

    user = User.objects.using("accounts").filter(username=person.username).first()
    user = user or User(username=person.username, email=_email(person))
    if not (user.pk and user.check_password(password)):  # each hash takes a tenth of a second
        user.set_password(password)
        user.save(using="accounts")
    return int(user.pk)


def make_ledger(client: DynamoDBClient) -> None:
    """Create the ledger's table if it does not exist."""
    try:
        client.create_table(
            TableName=LEDGER_TABLE,
            KeySchema=[
                {"AttributeName": "tenant", "KeyType": "HASH"},
                {"AttributeName": "operation", "KeyType": "RANGE"},
            ],
            AttributeDefinitions=[
                {"AttributeName": "tenant", "AttributeType": "S"},
                {"AttributeName": "operation", "AttributeType": "S"},
            ],
            BillingMode="PAY_PER_REQUEST",
        )
    except ClientError as error:
        if error.response["Error"]["Code"] != "ResourceInUseException":
            raise


if __name__ == "__main__":
    main()
