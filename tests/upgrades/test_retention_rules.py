"""An upgrade gives effect to a stored general rule for finished work, and shortens no period."""

from pathlib import Path

import pytest
from django.core.management import call_command

from tests.fixtures.cluster import Database
from tests.upgrades.hosts import Hosts
from tests.upgrades.releases import FORMATS, code_of

pytestmark = [pytest.mark.long, pytest.mark.programs]
DAYS = """
SELECT round(extract(epoch FROM now() - kept_since('work', 'any', state)) / 86400)
  FROM unnest('{succeeded,failed_terminal}'::text[]) state
"""


@pytest.mark.parametrize(
    ("commands", "periods"),
    [
        (["--days=3650"], [3650, 3650]),
        (["--days=30"], [90, 365]),
        (["--days=3650", "--state=succeeded --days=90 --owner=Privacy"], [90, 3650]),
    ],
    ids=["longer", "shorter", "beside a state's rule"],
)
def test_a_stored_general_rule_only_lengthens_the_defaults(
    database: Database, tmp_path: Path, commands: list[str], periods: list[int]
) -> None:
    hosts = Hosts(release=code_of(FORMATS[4]), database=database, folder=tmp_path)
    database.superuser.execute("DROP SCHEMA fencewatch CASCADE")
    hosts.run("migrate")
    for options in commands:
        hosts.run("retention", "set", "work", *options.split(), "--reason=policy")
    assert hosts.ask(DAYS) == [(90,), (365,)]
    call_command("migrate", verbosity=0)
    assert [days for (days,) in hosts.ask(DAYS)] == periods
    assert hosts.ask("SELECT count(*) FROM audit_entry WHERE verb = 'retention_set'") == [(len(commands),)]
