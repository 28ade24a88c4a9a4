"""A project with its own user model mounts the dashboard by the steps of docs/start/mounting.md."""

import pytest

from tests.fixtures.host import Host

USERS = """
from accounts.models import User
for email in ("eve@shop.example", "sso@shop.example"):
    user = User(email=email)
    user.set_unusable_password()
    user.save()
"""
VISIT = """
from accounts.models import User
from django.test import Client
for user in User.objects.order_by("email"):
    client = Client()
    client.force_login(user)
    print(client.get("/ops/work/").status_code, client.get("/ops/audit/").status_code)
print(sorted(name for name in os.environ if name.startswith("FENCEWATCH_")))
"""
LOADED = """
from django.core.management import call_command
call_command("check")
print([name for name in sys.modules if name.startswith(("fencewatch.dashboard", "ninja", "authlib", "segno"))])
"""
OWN_TEST = """
from django.db import connections
from django.test import TestCase

class Aliases(TestCase):
    databases = "__all__"

    def test_only_the_projects(self):
        assert self.client.get("/ops/").status_code == 503  # and not the real database's answer
        assert list(connections) == ["default"]
"""


@pytest.mark.long
def test_users_without_a_password_get_in(host: Host) -> None:
    host.write_jobs("")
    assert host.as_view(LOADED).endswith("\n[]"), "a project that only runs jobs imports nothing of the dashboard"
    host.as_view(USERS)
    host.append("shop/settings.py", 'LOGIN_URL = "https://sso.example/"')
    host.append(
        "shop/urls.py", 'from django.urls import include\nurlpatterns += [path("ops/", include("fencewatch.urls"))]'
    )
    assert "fencewatch setup --people project" in host.manage("check")

    said = host.fencewatch("setup", "--people", "project", "--person", "eve@shop.example")
    assert "eve@shop.example has no password" in said
    assert "fencewatch.W04" not in host.manage("check")
    assert host.as_view(VISIT).endswith("200 200\n403 403\n[]\nForbidden: /ops/work/\nForbidden: /ops/audit/")
    host.fencewatch("member", "add", "sso@shop.example", "viewer", "--all-tenants")
    assert host.as_view(VISIT).startswith("200 200\n200 403\n")

    host.write("test_own.py", OWN_TEST)
    assert "OK" in host.manage("test", "test_own")
