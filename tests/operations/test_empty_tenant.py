"""A flag whose variable was not set gives nobody all tenants."""

import pytest
from django.contrib.auth import get_user_model
from django.core.management import CommandError, call_command


@pytest.mark.parametrize(
    "words", [("worker_scope", "allow", "fencewatch_keeper"), ("member", "add", "nora", "operator")]
)
def test_an_empty_tenant_is_refused(database, words):
    get_user_model().objects.db_manager("accounts").create_user("nora")
    with pytest.raises(CommandError, match="there is no such tenant"):
        call_command(*words, "--tenant", "", "--reason", "a script")
