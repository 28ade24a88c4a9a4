"""A reveal reads the error and the payload from the team's row, and an approval is bound to that payload."""

import logging
import subprocess
from uuid import uuid4

import pytest
from django.conf import settings
from psycopg.conninfo import make_conninfo

from fencewatch.dashboard.embedded.postgres import _postgres_binaries
from fencewatch.dashboard.people import tokens
from fencewatch.dashboard.people.access import operator_context
from fencewatch.dashboard.services.reveals import WHY_NOT
from fencewatch.workitems.mirror.writing.transaction import Transaction
from fencewatch.workitems.operations.actions import reveal_together
from fencewatch.workitems.operations.row_reveals import CHANGED, GONE, RowTexts
from tests.factories import batches
from tests.factories.people import add_person, signed_in
from tests.factories.reveals import parts_of
from tests.fixtures.attach_folder import WHY, _form
from tests.mirror.attached import Attached
from tests.mirror.queues import EVENTS, MAILS
from tests.mirror.team import Team

ERROR, PAYLOAD = "Invalid address <b>marker-e</b>", '{"to": "</pre><script>marker-p"}'
MARKED = f"UPDATE mails SET last_error = '{ERROR}', payload = '{PAYLOAD}' WHERE id = 4"
BODIES = f"{MARKED}; CREATE TABLE bodies AS SELECT 4 AS mail, 'first' AS body"
ELSEWHERE = 'payload = "(SELECT body FROM bodies WHERE mail = t.id)"'


def reveal(attached: Attached, operation: str = "4", client=None) -> dict[str, str]:
    return parts_of(attached.send(attached.form(operation, "reveal", client), client))


def audited(attached: Attached) -> list[list[str]]:
    entries = "SELECT subject -> 'fields' FROM audit_entry WHERE verb = 'reveal' ORDER BY entry_id"
    return [fields for (fields,) in attached.ours.execute(entries)]


@pytest.mark.programs
def test_error_and_payload_appear_only_in_a_reveal_and_in_no_dump_or_log(team: Team, attach, cluster, caplog) -> None:
    caplog.set_level(logging.DEBUG)
    attached = MAILS.attached(team, attach, MARKED)
    everything = {"operation_id": "4", "tenant_id": "acme", "error": ERROR, "payload": PAYLOAD}
    assert reveal(attached) == everything
    withheld = dict.fromkeys(("error", "payload"), WHY_NOT["not_permitted"])
    assert reveal(attached, client=signed_in(add_person("otto", "acme"))) == everything | withheld
    attached.rule_out("4")
    assert attached.send(attached.form("4", "approve")).status_code == 303
    page = attached.send(_form(attached.ben.get("/requests/").text, "/reveal/"), attached.ben)
    assert parts_of(page) == everything
    assert "<script>marker" not in page.text
    assert audited(attached) == [list(everything), ["operation_id", "tenant_id"], list(everything)]
    for path in ("/", "/work/", "/inbox/", "/requests/", "/audit/", attached.page("4")):
        assert "marker-" not in attached.ben.get(path, follow=True).text
    assert attached.send(_form(page.text, "/agree/"), attached.ben).status_code == 303
    assert attached.items()["4"] == "queued"

    url = make_conninfo(cluster.superuser_url, dbname=attached.ours.info.dbname)
    dump = subprocess.check_output([_postgres_binaries() / "pg_dump", url], text=True)
    assert WHY in dump
    assert not [one for one in ("marker-", b"marker-".hex()) if one in dump + caplog.text]


def test_a_large_value_is_read_after_the_audit_entry_and_cut_in_the_teams_database(
    team: Team, attach, monkeypatch
) -> None:
    # The values are five times the API's limit, but small enough for the scan's statement timeout on a busy machine.
    large = "UPDATE mails SET last_error = repeat('€', 1700000), payload = to_jsonb(repeat('p', 5000000)) WHERE id = 4"
    attached, received, read = MAILS.attached(team, attach, large, may_update=False), [], Transaction.read

    def measured(*arguments, **named):
        assert audited(attached)
        rows = read(*arguments, **named)
        received.extend(len(value) for row in rows for value in row if isinstance(value, str | bytes))
        return rows

    monkeypatch.setattr(Transaction, "read", measured)
    page = attached.send(attached.form("4", "reveal"))
    assert parts_of(page)["error"] == "Only its start is shown." + "€" * 33_333
    assert ("5,000,002 bytes" in page.text, max(received)) == (True, 100_001)

    bearer = {"Authorization": f"Bearer {tokens.make(user=attached.people['ada'], label='test', days=1)}"}
    url = f"/api/v1/items/{attached.digest('4').hex()}/reveal"
    one, *several = (
        attached.ada.post(url, {"field": field, "reason": WHY}, "application/json", headers=bearer)
        for field in ("payload", "all", "error,payload")
    )
    assert (len(one.json()["value"]), one.json()["is_cut"]) == (1 << 20, True)
    assert [answer.status_code for answer in several] == [422, 422]


def test_a_reveal_escapes_invalid_bytes_and_invisible_characters(team: Team, attach) -> None:
    shown = reveal(EVENTS.attached(team, attach, r"UPDATE events SET payload = '\x61ff00e280aec3a4'"))
    assert shown["payload"].splitlines()[0] == r"a\xff\x00\u202eä"
    assert "Invisible characters" in shown["payload"]
    assert (list(shown), shown["error"]) == (["operation_id", "error", "payload"], WHY_NOT["undeclared"])


def test_a_reveal_withholds_a_row_that_no_longer_belongs_to_the_item(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach, MARKED, profile=MAILS.reading('operation_id = "id + max_attempts - 4"'))
    for change in ("shop = 'other'", "shop = NULL", "shop = 'acme', max_attempts = 9", "id = 8, max_attempts = 0"):
        team.run(f"UPDATE mails SET {change} WHERE id = 4")
        assert reveal(attached) == {"operation_id": "4", "tenant_id": "acme", "error": GONE, "payload": GONE}
    settings.ATTACHED_URL = make_conninfo(team.url, dbname="missing")
    assert reveal(attached, "3")["payload"] == "Your database does not answer."


def test_a_reveal_withholds_a_row_that_has_just_passed_to_another_team(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach, MARKED)
    attached.declare('[job_types.salary]\nproducer_team = "payroll"')
    assert attached.ben
    attached.ours.execute("INSERT INTO team_member (user_id, team) VALUES (%s, 'payroll')", [attached.people["ben"].pk])
    team.run("UPDATE mails SET type = 'salary' WHERE id = 4")
    assert [reveal(attached)["payload"] for _ in range(2)] == [CHANGED, WHY_NOT["not_your_team"]]
    assert reveal(attached, client=attached.ben)["payload"] == PAYLOAD


def test_the_row_of_an_erased_item_is_not_read(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach, MARKED)
    ((tenant,),) = attached.ours.execute("SELECT encode(tenant_digest, 'hex') FROM tenant WHERE tenant_id = 'acme'")
    attached.ada.post("/data/erase/", {"tenant": tenant, "ids": "4"})
    assert attached.ours.execute("UPDATE erasure_item SET result = 'cleared'").rowcount
    assert reveal(attached)["payload"] == WHY_NOT["erased"]
    assert parts_of(attached.send(attached.form("4", "reveal"), field="error")) == {"error": WHY_NOT["erased"]}


def test_a_reveal_of_several_fields_is_refused_if_one_is_not_permitted(team: Team, attach) -> None:
    attached, otto, token = MAILS.attached(team, attach), add_person("otto", "acme"), uuid4()
    with operator_context(otto.pk, writes=True):
        answer = reveal_together(attached.digest("4"), fields=["tenant_id", "payload"], reason=WHY, token=token)
    assert answer.because == "not_permitted"


def test_a_reveal_whose_sql_fails_does_not_quote_the_row(team: Team, attach, caplog) -> None:
    attached = MAILS.attached(team, attach, profile=MAILS.profile.replace('"last_error"', '"last_error::int"'))
    team.run(MARKED)
    assert reveal(attached)["error"] == "Its row was not read (InvalidTextRepresentation)."
    assert "marker-" not in caplog.text


def test_a_mappings_outcome_code_is_shown_whole_as_the_error(team: Team, attach) -> None:
    team.add("unknown")
    team.run(f"UPDATE work_item SET outcome_code = '{ERROR * 9}'")
    shown = reveal(attach(), "unknown-1")
    assert (shown["error"], shown["payload"]) == (ERROR * 9, WHY_NOT["undeclared"])


def test_a_reveal_under_watch_shows_the_ids_but_no_payload(team: Team, watch, watch_pages) -> None:
    shown = reveal(MAILS.attached(team, watch, MARKED))
    assert (shown["operation_id"], shown["payload"]) == ("4", WHY_NOT["only_watched"].replace("`", ""))


@pytest.mark.parametrize("own_hash", ["", "\npayload_hash = \"'00ff'\""])
def test_a_payload_that_changes_in_another_table_voids_each_approval(team: Team, attach, monkeypatch, own_hash) -> None:
    profile = MAILS.profile.replace('payload = "payload"', ELSEWHERE + own_hash)
    attached = MAILS.attached(team, attach, BODIES, profile=profile)

    def change(*_) -> None:
        team.run("UPDATE bodies SET body = body || '+'")

    attached.rule_out("4")
    page = attached.send(attached.form("4", "reveal"))
    change()
    assert attached.send(_form(page.text, "/approve/")).status_code == 409

    attached.rule_out("4")
    assert attached.send(attached.form("4", "approve")).status_code == 303
    change()
    assert attached.agree().status_code == 409

    attached.rule_out("4")
    assert attached.send(attached.form("4", "approve")).status_code == 303
    change()
    assert reveal(attached, client=attached.ben)["payload"] == "first+++"
    assert attached.agreement() is None

    attached.rule_out("4")
    batch = attached.start_batch("approve", ["4"])
    assert batches.decide(attached.people["ben"], "agree_to_batch", batch).outcome == "applied"
    change()
    attached.run_batches(2)
    assert attached.ours.execute("SELECT result FROM batch_item").fetchall() == [("changed",)]
    assert attached.items()["4"] == "quarantined"

    monkeypatch.setattr(RowTexts, "_update_item", change)
    assert reveal(attached)["payload"] == CHANGED
    attached.act("3", "revoke")
