"""An invitation for a user of a host project, who has no account in Fencewatch yet."""

from typing import Any

import pytest
from django.contrib.auth.hashers import make_password
from django.test import Client, override_settings

from fencewatch.workitems.db.guards.host_user_grants import grant_statements
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.features.accounts.host_users import user_id_of
from tests.factories.account_page import browser
from tests.factories.administrators import NORTH, add_administrator
from tests.factories.links import form_of, invitation, link_in, open_link, use
from tests.factories.people import PASSWORD
from tests.fixtures.mounted import Mounted

TABLE, COLUMNS = "public.staff", ["id", "name", "password"]
OPERATORS = "SELECT username FROM membership JOIN fencewatch.auth_user ON id = user_id WHERE role = 'operator'"


@override_settings(
    PEOPLE_TABLE=TABLE,
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    PEOPLE_COLUMNS=COLUMNS,
    AUTHENTICATION_BACKENDS=["fencewatch.dashboard.people.host_sign_in.HostAccounts"],
)
def test_with_a_projects_accounts_the_user_signs_in_and_accepts(tenants: Any, superuser: Any) -> None:
    superuser.execute("CREATE TABLE public.staff (id serial, name text, password text)")
    superuser.execute(grant_statements(TABLE, COLUMNS).encode())
    for name in ("ada", "noor"):
        superuser.execute("INSERT INTO public.staff (name, password) VALUES (%s, %s)", [name, make_password(PASSWORD)])
    add_membership(user_id=user_id_of("ada") or 0, tenant_id=NORTH, role="administrator")
    ada, noor = browser("ada"), Client()
    link = link_in(ada.post("/people/invitations/", invitation()).text)
    assert use(link, "puppet").status_code == 403

    assert "/sign-in/?next=/link/" in open_link(noor, link).text
    back = noor.post("/sign-in/", {"username": "noor", "password": PASSWORD, "next": "/link/"}, follow=True)
    assert "Accept as noor" in back.text
    assert noor.post("/link/", form_of(back)).status_code == 303
    assert superuser.execute(OPERATORS).fetchall() == [("noor",)]
    assert ada.post(f"/people/{user_id_of('noor')}/password-link/", {"reason": "forgot it"}).status_code == 409


@pytest.mark.programs
def test_mounted_a_user_gets_an_account_only_by_accepting(mounted: Mounted, tenants: Any, superuser: Any) -> None:
    ada = mounted.client(add_administrator("ada", NORTH))
    link = link_in(ada.post("/people/invitations/", data=invitation()).text)
    assert link.startswith(f"{mounted.url}/link/#")
    visitor = mounted.client().post("/link/", data={"secret": link}, follow_redirects=True)
    assert ("/accounts/login/?next=/ops/link/" in visitor.text, 'type="password"' in visitor.text) == (True, False)

    noor = mounted.client(mounted.add_user("noor"))
    opened = noor.post("/link/", data={"secret": link}, follow_redirects=True)
    assert "Accept as noor" in opened.text
    assert not superuser.execute("SELECT FROM fencewatch.auth_user WHERE username = 'noor'").fetchall()
    assert noor.post("/link/", data=form_of(opened)).headers["Location"] == "/ops/"
    assert superuser.execute(OPERATORS).fetchall() == [("noor",)]
    assert noor.get("/work/").status_code == 200
