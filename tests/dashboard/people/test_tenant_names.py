"""Commands, files, pages and the API accept each name that Fencewatch prints for a tenant."""

import io
import re
import shlex
from pathlib import Path
from typing import Any

import pytest
from django.contrib.auth import get_user_model
from django.core.management import CommandError, call_command
from django.urls import reverse

from fencewatch.workitems.db import known_names
from fencewatch.workitems.db.tenancy import add_membership, label_tenant
from fencewatch.workitems.db.tenant_names import AmbiguousTenant, NoSuchTenant, TenantNames
from fencewatch.workitems.features.alerting.notifications import channels
from fencewatch.workitems.features.alerting.notifications.coverage import coverage
from fencewatch.workitems.features.alerting.notifications.notifier import notify
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.states import State
from tests.factories.administrators import NORTH, SOUTH, add_administrator, roles_of, tenant_digest
from tests.factories.api_client import api_of, problem
from tests.factories.items import JOB_TYPE, add_job_type, make_item
from tests.factories.notice_receivers import webhook
from tests.factories.people import add_person, signed_in
from tests.fixtures.attach_folder import SIGN_IN, words

ONE, OTHER = b"\1" * 32, b"\2" * 32
PAGES = ("/work/", "/work/ids/", "/trends/", "/audit/", "/audit/rights/", "/reports/")


@pytest.fixture
def north(tenants: tuple[str, str]) -> bytes:
    add_job_type()
    return bytes(tenant_digest(NORTH) or b"")


def run(line: str) -> tuple[str, str]:
    call_command(*shlex.split(line), stdout=(out := io.StringIO()), stderr=(err := io.StringIO()))
    return out.getvalue(), err.getvalue()


def short(digest: bytes | None) -> str:
    return show(bytes(digest or b""), prefix="tn")


def test_each_printed_name_means_its_tenant_also_when_it_is_pasted() -> None:
    names = TenantNames.of([(ONE, "North Books", "17"), (OTHER, "", "42")])
    for name in ("17", "North Books", short(ONE), ONE.hex(), f"North Books ({short(ONE)})", "“North\u00a0Books” "):
        assert names.resolve(name) == ONE, name
    for name in ("", " ", "18", "north books"):
        with pytest.raises(NoSuchTenant):
            names.resolve(name)


def test_a_label_that_another_tenant_has_as_its_id_or_label_is_refused_with_its_candidates() -> None:
    for name in ("42", " 42"):
        with pytest.raises(AmbiguousTenant, match=rf"42 \({short(ONE)}\), {short(OTHER)}"):
            TenantNames.of([(ONE, "42", "17"), (OTHER, "", "42")]).resolve(name)
    with pytest.raises(AmbiguousTenant, match=rf"Shop \({short(ONE)}\), Shop \({short(OTHER)}\)"):
        TenantNames.of([(ONE, "Shop", "17"), (OTHER, "Shop", "42")]).resolve("Shop")


@pytest.mark.parametrize(
    ("line", "stored"),
    [
        ("member add nora viewer --tenant {}", "SELECT tenant_id FROM membership"),
        ("group add ops viewer --tenant {}", "SELECT tenant_id FROM group_mapping"),
        (
            "worker_scope allow fencewatch_keeper --tenant {} --reason why",
            "SELECT tenant_id FROM worker_scope WHERE tenant_id > ''",
        ),
        (
            f"producer add --tenant {{}} --job-type {JOB_TYPE} --label a --days 1",
            "SELECT tenant_id FROM producer_token",
        ),
        (
            f"webhook_token add --tenant {{}} --job-type {JOB_TYPE} --label a --days 1",
            "SELECT tenant_id FROM webhook_token JOIN tenant ON tenant_digest = ANY (tenants)",
        ),
        ("tenant rotate-key {} --reason why", "SELECT tenant_id FROM tenant_key WHERE version > 1"),
        ("tenant label {} Nordwind", "SELECT tenant_id FROM tenant WHERE label = 'Nordwind'"),
    ],
)
def test_a_command_takes_a_label_or_a_digest_and_refuses_a_typo(
    line: str, stored: str, north: bytes, superuser: Any
) -> None:
    add_person("nora")
    with pytest.raises(CommandError, match=r"no such tenant\. Did you mean North \(tn_"):
        run(line.format("Nort"))
    assert superuser.execute(stored).fetchall() == []
    for name in ("North", short(north)):
        run(line.format(name))
        assert set(superuser.execute(stored).fetchall()) == {(NORTH,)}


def test_a_tenants_name_is_not_taken_for_a_new_id_and_a_shared_label_gets_a_warning(north: bytes) -> None:
    for name in ("North", short(north)):
        with pytest.raises(CommandError, match="a name of the tenant North"):
            run(f"tenant add {name}")
    for line in (f"tenant label South {NORTH}", f"tenant label South “{NORTH}”", f"tenant add west --label {NORTH}"):
        with pytest.raises(CommandError, match="nothing was changed, because this label is the id of the tenant North"):
            run(line)
    assert "has this name too" in run(f"tenant label {SOUTH} North")[1]
    with pytest.raises(CommandError, match=f"several tenants have this name: .*{short(north)}"):
        run("tenant rotate-key North --reason why")


def test_a_label_that_is_another_tenants_id_is_refused_by_commands_pages_and_the_api(
    north: bytes, superuser: Any
) -> None:
    label_tenant(tenant_id=NORTH, label=SOUTH)  # as if the tenant with that id had appeared later
    user = add_person("ada", None, role="auditor")
    with pytest.raises(CommandError, match="several tenants have this name"):
        run(f"member add ada operator --tenant {SOUTH}")
    client, why = signed_in(user), "the id of another tenant"
    assert why in words(client.get("/work/", {"tenant": SOUTH}))
    assert why in words(client.post(reverse("place-hold"), {"tenant": SOUTH, "reason": "a dispute"}, follow=True))
    assert why in api_of(user).get("items", tenant=SOUTH).text
    seen_alone = signed_in(add_person("olga", NORTH)).get("/work/", {"tenant": SOUTH})
    assert seen_alone["Location"] == f"/work/?tenant={north.hex()}", "a hidden tenant makes no name ambiguous"


def test_new_accounts_are_made_all_or_none_with_passwords_that_work(north: bytes, superuser: Any) -> None:
    add_person("nora")
    for line, why in (
        ("cleo dan viewer --tenant Nort --new", "no such tenant"),
        ("cleo nora viewer --tenant North --new", "nora has an account already"),
        ("cleo operator viewer --tenant North --new", "operator is a role"),
        ("cleo ' dan' viewer --tenant North --new", "printable characters"),
        ("nora cleo viewer --tenant North", "with --new creates one"),
    ):
        with pytest.raises(CommandError, match=why):
            run(f"member add {line}")
    assert [(user.username, roles_of(superuser, user)) for user in get_user_model().objects.all()] == [("nora", set())]

    passwords = dict(re.findall(SIGN_IN, run("member add cleo dan viewer --tenant North --new")[0], re.MULTILINE))
    assert list(passwords) == ["cleo", "dan"]
    for name, password in passwords.items():
        user = get_user_model().objects.get(username=name)
        assert (user.check_password(password), roles_of(superuser, user)) == (True, {("viewer", NORTH)})


def test_a_channel_hears_only_of_the_tenants_that_it_names(north: bytes, tmp_path: Path) -> None:
    for tenant, operation in ((NORTH, "op-1"), (SOUTH, "op-1"), (SOUTH, "op-2")):
        make_item(State.UNKNOWN, tenant, operation)
    with webhook() as hook:
        entry = '[[channel]]\nname = "c{}"\nurls = ["{}"]\nstates = ["unknown"]\ntrouble = false\ntenants = ["{}"]\n'
        named = (NORTH, "North", short(north), "tenant-nort", "0" * 64)
        (file := tmp_path / "notices.toml").write_text(
            "".join(entry.format(n, hook.url, one) for n, one in enumerate(named))
        )
        file.chmod(0o600)
        *right, mistyped, placeholder = found = channels.read(file)
        notify(found)
        assert [message["title"] for message in hook.got] == ["Fencewatch: 1 unknown"] * 3
    known = known_names.read(using="owner")
    assert [coverage(channel, known).warnings for channel in right] == [[]] * 3
    (warning,) = coverage(mistyped, known).warnings
    assert ("Did you mean North" in warning, "tenant-nort" in warning) == (True, False)
    assert [coverage(channel, known).is_silent for channel in (mistyped, placeholder)] == [True, True]


def test_a_pages_filter_takes_a_name_and_treats_a_hidden_tenant_as_absent(north: bytes) -> None:
    add_membership(user_id=(user := add_person("olga", NORTH)).pk, tenant_id=NORTH, role="auditor")
    client = signed_in(user)
    for path in PAGES:
        for name in ("North", short(north)):
            assert client.get(path, {"tenant": name})["Location"] == f"{path}?tenant={north.hex()}"
        hidden, absent = (client.get(path, {"tenant": name}) for name in ("South", "Wouth"))
        assert (hidden.status_code, hidden.get("Location")) == (absent.status_code, None), path

    label_tenant(tenant_id=SOUTH, label="North")
    assert client.get("/work/", {"tenant": "North"}).status_code == 302, "a hidden tenant makes no name ambiguous"
    refused = signed_in(add_person("ada", None)).get("/work/", {"tenant": "North"})
    assert refused.status_code == 400
    assert [short(tenant_digest(tenant)) in words(refused) for tenant in (NORTH, SOUTH)] == [True, True]


def test_the_people_page_suggests_only_tenants_that_the_user_administers(north: bytes) -> None:
    client = signed_in(add_administrator("ada", NORTH))
    add_person("olga", NORTH)
    assert "olga" in words(client.get("/people/", {"tenant": f"North ({short(north)})"}))
    assert "Did you mean North" in words(client.get("/people/", {"tenant": "Nort"}))
    hidden = words(client.get("/people/", {"tenant": "Sout"}))
    assert ("There is no such tenant." in hidden, "South" in hidden) == (True, False)


def test_the_api_takes_a_name_and_treats_a_hidden_tenant_as_absent(north: bytes) -> None:
    own, _ = (make_item(State.UNKNOWN, tenant).op_digest.hex() for tenant in (NORTH, SOUTH))
    user = add_person("olga", None)
    add_membership(user_id=user.pk, tenant_id=None, role="auditor")
    api, narrow = api_of(user), api_of(user, tenants=[north])

    def ask(client: Any, name: str) -> list[Any]:
        hold = {"job_type": JOB_TYPE, "held_until": None, "reason": "the bank is down", "hours": 1, "tenant": name}
        return [
            client.get("items", tenant=name),
            client.post("batches", {"verb": "reconcile", "filter": {"tenant": name}}),
            client.post("holds", hold),
            client.get("audit-entries", tenant=name),
        ]

    items, batch, hold, entries = (answer.json() for answer in ask(api, "North"))
    assert [item["digest"] for item in items["items"]] == [own]
    assert [one["items"] for one in batch["batches"]] == [1]
    assert [one["tenant"] for one in hold["hold"]["tenants"]] == [north.hex()]
    assert {entry["tenant"] for entry in entries["entries"]} == {"North"}
    for hidden, absent in zip(ask(narrow, "South"), ask(narrow, "Wouth"), strict=True):
        assert (problem(hidden), hidden.content) == ((422, "invalid_request"), absent.content)
