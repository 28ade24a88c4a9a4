"""Two tenants with work, a caller for each role, and the site that they call."""

from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace

from django.test import override_settings

from fencewatch.dashboard.people import tokens
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs.http import webhook_tokens
from tests.factories.audit_log import seal_and_publish
from tests.factories.items import JOB_TYPE, add_job_type
from tests.factories.people import add_person
from tests.fixtures.mounted import SECRET_KEY, make_project
from tests.matrix import subjects
from tests.matrix.rows import ADMINISTRATOR, STAFF
from tests.matrix.sites import Caller, Mounted, StandAlone

ROLES = sorted(STAFF | ADMINISTRATOR)
OWN, FOREIGN = "tenant-north", "tenant-south"
WITH_LAST_LOGIN = ("auth_user", "personal_token", "second_factor")
# A refused request may change these tables, and no other.
RECORDS = (
    "audit_entry",
    "audit_text",
    "audit_unsealed",
    "action_token",
    "django_session",
    "sign_in_limit",
    "sign_in_failure",
)


@dataclass(frozen=True)
class World:
    site: object
    page_callers: list[Caller]
    api_callers: list[Caller]
    own: subjects.Place
    foreign: subjects.Place
    checksums: str  # a query

    def contents(self) -> dict[str, str]:
        return dict(self.own.superuser.execute(self.checksums, prepare=True).fetchall())

    def names_in(self, place: subjects.Place) -> set[str]:
        """Return the names of a tenant's items, in full and as pages shorten them."""
        rows = place.superuser.execute(
            "SELECT op_digest FROM item_key WHERE tenant_digest = %s", [bytes.fromhex(place.digest)]
        )
        return {name for (digest,) in rows for name in (digest.hex(), show(digest))}


@contextmanager
def make_world(cluster, folder, *, is_mounted):
    with cluster.database() as database, ExitStack() as stack:
        add_job_type(system="C pay.example", settle_seconds=0, lease=3600)
        add_job_type(
            subjects.TWO_PERSON_TYPE,
            reconciles=False,
            no_reconciler_because="none",
            settle_seconds=0,
            lease=3600,
            second_person=["redrive", "verdict", "abandon", "approve", "replace", "reject"],
        )
        add_job_type(subjects.SPARE_TYPE)
        people = [
            Caller("no role", add_person("nobody")),
            *(Caller(role, add_person(role, OWN, role=role)) for role in ROLES),
            *(Caller(role, add_person(f"chief-{role}", None, role=role), everywhere=True) for role in ROLES),
        ]
        seal_and_publish()
        own, foreign = (place_of(tenant, database.superuser) for tenant in (OWN, FOREIGN))
        reader = with_all_roles("reader", OWN)
        site = StandAlone()
        if is_mounted:
            project = stack.enter_context(
                make_project(cluster, database, folder, FENCEWATCH_SECRET_KEY=SECRET_KEY).serving()
            )
            for user in (reader, *(caller.user for caller in people)):
                project.adopt(user)
                user.refresh_from_db()
            stack.enter_context(override_settings(SECRET_KEY=SECRET_KEY))  # it signs the forms
            site = Mounted(project)
        yield World(site, *callers_of(people, reader, own), own, foreign, checksums_of(database.superuser))


def callers_of(people, reader, own):
    """Return the callers of the pages and of the API. Each kind of route must ignore the other's credential."""

    def token(user, **limits):
        return tokens.make(user=user, label="matrix", days=1, **limits)

    chief = next(caller.user for caller in people if caller.role == "operator" and caller.everywhere)
    webhook = webhook_tokens.add(tenant_ids=[OWN], job_types=[JOB_TYPE], label="gateway", days=1).secret
    pages = [Caller("signed out"), Caller("signed out", chief, token=token(chief), how="with a token"), *people]
    return pages, [
        Caller("signed out"),
        Caller("signed out", chief, how="with a cookie"),
        *(replace(caller, token=token(caller.user)) for caller in people),
        Caller("operator", chief, token=token(chief, tenants=[bytes.fromhex(own.digest)]), how="by a narrowed token"),
        Caller("read token", reader, token=token(reader, scope="read")),
        Caller("webhook token", token=webhook),
    ]


def checksums_of(superuser):
    """Return a query for a checksum of each table that a refused request must not change."""
    tables = superuser.execute(
        "SELECT relname FROM pg_class WHERE relnamespace = 'fencewatch'::regnamespace AND relkind IN ('r', 'p')"
        " AND NOT relispartition AND relname <> ALL (%s)",
        [list(RECORDS)],
    )
    rows = {name: "(to_jsonb(t) - 'last_login')" if name in WITH_LAST_LOGIN else "t" for (name,) in tables}
    return "VALUES " + ", ".join(
        f"('{name}', (SELECT sum(hashtext({row}::text)) FROM {name} t))" for name, row in rows.items()
    )


def with_all_roles(name, tenant):
    user = add_person(name)
    for role in ROLES:
        add_membership(user_id=user.pk, tenant_id=tenant, role=role)
    return user


def place_of(tenant, superuser):
    colleague = with_all_roles(f"colleague-{tenant.removeprefix('tenant-')}ern", tenant)
    (digest,) = superuser.execute("SELECT tenant_digest FROM tenant WHERE tenant_id = %s", [tenant]).fetchone()
    place = subjects.Place(tenant, digest.hex(), colleague, superuser)
    for make in (subjects.request, subjects.entry, subjects.legal_hold, subjects.erasure):  # for the lists
        make(place)
    subjects.item(place, state="quarantined")
    subjects.batch(place, after=("start_batch",))
    return place
