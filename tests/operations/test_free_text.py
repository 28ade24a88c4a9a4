"""Free text is refused if it holds a raw id, and is read only by those who see all that it is about."""

from collections.abc import Callable
from typing import Any
from uuid import uuid4

import pytest
from django.db import ProgrammingError

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.db.statements import fetch_all, fetch_row, fetch_value
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.features.alerting.notifications.channels import Channel, send
from fencewatch.workitems.features.alerting.notifications.hand_overs import notify_assignees
from fencewatch.workitems.features.readiness.attestations import Attestation, confirm
from fencewatch.workitems.models import JobType
from fencewatch.workitems.operations import actions, causes
from fencewatch.workitems.queries.common.job_facts import registered_types
from fencewatch.workitems.queries.overview.cause_history import marks
from fencewatch.workitems.states import State
from tests.factories import batches
from tests.factories.actions import act, seen
from tests.factories.audit_log import seal_and_publish
from tests.factories.items import JOB_TYPE, add_job_type, enqueue, make_item, row
from tests.factories.notice_receivers import webhook
from tests.factories.people import add_person, signed_in
from tests.factories.readers import context
from tests.factories.second_factor import proved

UNKNOWN = {"state": "unknown", "because": "", "fault": ""}
UUID = "3f2b8c1e-5a47-4d09-9e61-7c0d2a4b6e88"
IDS = ("text-1006", "Mixed_Case7", f"refund:{UUID}", "ada@example.org", "c2VjcmV0MQ==", "заказ-77", "order 4711")
COMMON = ("4711", "retry", "2026-03-01", "2026-03-01T06:00:00Z")


@pytest.fixture
def north(tenants: tuple[str, str]) -> str:
    add_job_type(settle_seconds=0)
    make_item(State.UNKNOWN, tenants[0])
    enqueue(tenants[0], "text-1006", job_type="other.job")
    return tenants[0]


@pytest.fixture
def south(tenants: tuple[str, str]) -> str:
    return tenants[1]


def take(person: Any, note: str) -> actions.ActionResult:
    with operator_context(person.pk, writes=True):
        return causes.take(JOB_TYPE, **UNKNOWN, note=note, later=0, token=uuid4())


def reveal(person: Any, tenant: str, reason: str, operation: str = "op-1") -> str | None:
    """Perform an action that changes nothing, and return its refusal code."""
    return act(person, "reveal", row(tenant, operation)["op_digest"], seen(tenant, operation, reason=reason)).because


def notes(reader: Any) -> list[str]:
    with operator_context(reader.pk):
        return [mark.note for found in marks().values() for mark in found]


def test_an_id_is_found_in_any_case_and_inside_other_text(north: str) -> None:
    ada = add_person("ada", north)
    for operation in (*IDS[1:], f"{JOB_TYPE}/invoice-88", f"{JOB_TYPE}/4711", "4155550123456"):
        enqueue(north, operation)
    texts = [
        *(form.format(one) for one in IDS for form in ("{}", "see id={}, please", "“{}”.")),
        *(one.upper() for one in IDS),
        "https://shop.example/orders/text-1006/edit?tab=2",
        "https://shop.example/?next=%2Forders%2Ftext-1006&to=ada%40example.org",
        f"https://shop.example/a/b/c/d/e/f/g/h/i/j/k/l/m?op=refund:{UUID}#top",
        '{"id":"text-1006"}',
        "请看text-1006的记录",
        "the key is invoice-88",
        f"{JOB_TYPE}/4711",
        "call 4155550123456",
        "x " * 990 + "text-1006",
    ]
    assert [text for text in texts if reveal(ada, north, text) != "reason_names_the_item"] == []


def test_a_text_that_only_resembles_an_id_passes(north: str) -> None:
    ada = add_person("ada", north)
    for operation in COMMON:
        enqueue(north, operation)
    texts = ["text-10060", "context-1006", "text 1006", "100% sure, %zz %2", "\\ ' % _", *(f"see {x}." for x in COMMON)]
    assert [text for text in texts if reveal(ada, north, text) is not None] == []


def test_a_common_word_counts_for_the_item_itself_and_in_a_note(north: str) -> None:
    ada = add_person("ada", north)
    enqueue(north, "4711")
    assert reveal(ada, north, "ticket 4711", "4711") == "reason_names_the_item"
    assert take(ada, "look at 4711").because == "note_names_an_item"


def test_the_check_tells_nothing_about_tenants_that_the_writer_does_not_see(north: str, south: str) -> None:
    enqueue(south, "text-2007")
    ada = add_person("ada", north)
    add_membership(user_id=ada.pk, tenant_id=south, role="administrator")
    assert (reveal(ada, north, "text-2007"), take(ada, "text-2007").because) == (None, None)
    for writer in (add_person("otto", north, south), add_person("omar", None)):
        assert reveal(writer, north, "text-2007") == "reason_names_the_item"
    with pytest.raises(ProgrammingError, match="permission denied"), operator_context(ada.pk):
        fetch_value("SELECT fencewatch.names_an_item('text-1006')", using="default")


def _by_function(call: str) -> Callable[[str, bytes], str | None]:
    sql = f"SELECT because FROM fencewatch.{call}"
    return lambda text, tenant: fetch_row(sql, {"text": text, "tenant": tenant}, using="default")[0]


def _by_action(verb: str, **given: Any) -> Callable[[str, bytes], str | None]:
    return lambda text, tenant: (
        actions.submit_action(verb, subject=JOB_TYPE, inputs=given, reason=text, token=uuid4(), using="default").because
    )


def _attest(text: str, tenant: bytes) -> str | None:
    said = [Attestation(job_type=JOB_TYPE, kind="runbook", says=text)]
    return confirm(said, months=3, seen=0, token=uuid4()).because


def _assign(text: str, tenant: bytes) -> str | None:
    return causes.assign(JOB_TYPE, **UNKNOWN, assignee="1", note=text, token=uuid4()).because


def test_every_text_is_checked_and_no_refusal_logs_it(north: str, superuser: Any) -> None:
    omar = add_person("omar", None)
    add_membership(user_id=omar.pk, tenant_id=None, role="auditor")
    tenant, digest = row(north)["tenant_digest"], row(north)["op_digest"]
    seal_and_publish()
    text = "see ID=TEXT-1006"
    erasure = "(SELECT erasure FROM fencewatch.preview_erasure(%(tenant)s, true))"
    hold = "(SELECT hold FROM fencewatch.place_legal_hold(%(tenant)s, NULL, 'a dispute'))"
    writers = {
        "hold": _by_action("hold", hours=1),
        "release_hold": _by_action("release_hold"),
        "cut_over": _by_action("cut_over"),
        "attestation": _attest,
        "assign": _assign,
        "erasure": _by_function(f"start_erasure({erasure}, %(text)s)"),
        "legal hold": _by_function("place_legal_hold(%(tenant)s, NULL, %(text)s)"),
        "its end": _by_function(f"lift_legal_hold({hold}, %(text)s)"),
        "failover": _by_function("propose_lossless(1, 2, %(text)s, 'the logs')"),
        "its evidence": _by_function("propose_lossless(1, 2, 'planned', %(text)s)"),
        "audit export": _by_function("begin_export('csv', '{}', NULL, %(text)s)"),
        "mark": _by_function(
            "mark_entries((SELECT ARRAY[min(entry_id)] FROM fencewatch.audit_entry), 'fine', %(text)s)"
        ),
    }
    codes = {}
    for name, write in writers.items():
        with operator_context(omar.pk, writes=True):
            codes[name] = write(text, tenant)
    codes["take"] = take(omar, text).because
    codes["evidence"] = act(omar, "verdict", digest, seen(north), evidence=text).because
    codes["batch"] = batches.decide(
        omar, "start_batch", batches.preview(omar, "reconcile", [digest]), reason=text
    ).because
    assert {name: code for name, code in codes.items() if "_names_" not in (code or "")} == {}
    assert act(omar, "verdict", digest, seen(north), outcome_code="text-1006").because == "outcome_code_unfit"
    with operator_context(add_person("vera", north, role="viewer").pk, writes=True):
        assert writers["legal hold"](text, tenant) == "not_permitted"
    logged = [text for (text,) in superuser.execute("SELECT reason || evidence FROM audit_text")]
    assert "a dispute" in logged
    assert [one for one in logged if "1006" in one] == []


def test_an_administrators_reason_is_checked(north: str, superuser: Any) -> None:
    alma, vera = add_person("alma", north), add_person("vera", north, role="viewer")
    add_membership(user_id=alma.pk, tenant_id=north, role="administrator")
    form = {"role": "auditor", "tenant": row(north)["tenant_digest"].hex(), "change": "give", "label": "Vera"}
    client = proved(alma)
    for path in (
        f"/people/{vera.pk}/change/",
        f"/people/{vera.pk}/password-link/",
        f"/people/{vera.pk}/second-factor/",
    ):
        assert client.post(path, form | {"reason": "for text-1006"}).status_code == 422, path
    codes = superuser.execute("SELECT outcome_reason FROM audit_entry WHERE outcome = 'refused'").fetchall()
    assert codes == [("reason_names_the_item",)] * 3


def test_an_item_that_arrives_later_does_not_stop_a_running_batch(north: str, superuser: Any) -> None:
    ada = add_person("ada", north)
    batch = batches.preview(ada, "reconcile", [row(north)["op_digest"]])
    batches.start(ada, batch, reason="incident inc-42")
    enqueue(north, "inc-42")
    batches.run(superuser=superuser)
    assert batches.results(superuser, batch) == [("asking", None)]


def test_the_pieces_of_a_text_grow_linearly(superuser: Any) -> None:
    sql = "SELECT sum(char_length(p)) FROM possible_ids((SELECT string_agg(n::text, '-') FROM generate_series(%s::int, %s) n)) p"
    small, large = (superuser.execute(sql, [1000, 1000 + words]).fetchone()[0] for words in (200, 1600))
    assert 7 * small < large < 9 * small


@pytest.mark.parametrize("rows", [20_000, pytest.param(1_000_000, marks=pytest.mark.long)])
def test_the_check_reads_few_pages_of_a_large_table(north: str, superuser: Any, rows: int) -> None:
    superuser.execute(
        "INSERT INTO item_key SELECT sha256(n::text::bytea), sha256((n %% 1000)::text::bytea), 't', 'bulk-' || n"
        " FROM generate_series(1, %s) n",
        [rows],
    )
    superuser.execute("ANALYZE item_key")
    signed = context(superuser.info.backend_pid, user_id=add_person("omar", None).pk)
    superuser.execute("SELECT set_config('fencewatch.context', %s, false)", [signed])
    assert superuser.execute("SELECT names_an_item('see BULK-777')").fetchone() == (True,)
    ((plan,),) = superuser.execute(
        "EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) SELECT names_an_item('no such id=bulk-0', ARRAY[sha256('7')])"
    ).fetchone()
    assert plan["Plan"]["Shared Hit Blocks"] + plan["Plan"]["Shared Read Blocks"] < 200


def test_a_note_is_read_by_those_who_see_all_tenants_of_its_cause(north: str, south: str) -> None:
    ada, eve = add_person("ada", north), add_person("eve", south)
    otto, omar = add_person("otto", north, south), add_person("omar", None)
    for writer in (otto, omar):
        take(writer, "about north")
    assert [notes(reader) for reader in (ada, eve)] == [["about north"] * 2, ["", ""]]
    make_item(State.UNKNOWN, south)
    for writer in (otto, omar):
        take(writer, "about both")
    assert [notes(reader) for reader in (ada, eve, otto, omar)] == [["", ""]] * 2 + [["about both"] * 2] * 2


def test_a_note_of_an_earlier_release_is_about_all_of_its_writers_tenants(north: str, superuser: Any) -> None:
    ada, omar = add_person("ada", north), add_person("omar", None)
    take(omar, "written before")
    superuser.execute("UPDATE taken_cause SET note_tenants = NULL")
    assert (notes(ada), notes(omar)) == ([""], ["written before"])
    for reader, rows in ((ada, []), (omar, [("written before",)])):
        with operator_context(reader.pk):  # as an earlier dashboard reads
            assert fetch_all("SELECT note FROM fencewatch.taken_cause", using="default") == rows


def test_a_channel_gets_a_note_only_if_it_covers_all_tenants_of_the_cause(north: str, south: str) -> None:
    make_item(State.UNKNOWN, south)
    otto, omar = add_person("otto", north, south), add_person("omar", None)
    with operator_context(otto.pk, writes=True):
        causes.assign(JOB_TYPE, **UNKNOWN, assignee=str(omar.pk), note="about both", token=uuid4())
    digests = tuple(bytes(row(tenant)["tenant_digest"]) for tenant in (north, south))
    with webhook() as one, webhook() as both:
        channels = [
            Channel(name="one", urls=(one.url,), states=("unknown",), tenants=digests[:1]),
            Channel(name="both", urls=(both.url,), states=("unknown",), tenants=digests),
        ]
        assert notify_assignees(channels, using="keeper", sending=send) == 2
    assert ["about both" in hook.texts[0] for hook in (one, both)] == [False, True]


def test_an_entry_about_a_cause_is_filed_under_the_tenants_that_have_it(
    tenants: tuple[str, str], superuser: Any
) -> None:
    def filed_under(writer: Any, verb: str) -> list[str | None]:
        (last,) = superuser.execute("SELECT max(entry_id) FROM audit_entry").fetchone()
        with operator_context(writer.pk, writes=True):
            _by_action(verb, **UNKNOWN, later=0)("", b"")
        sql = "SELECT t.tenant_id FROM audit_entry e LEFT JOIN tenant t USING (tenant_digest) WHERE e.entry_id > %s"
        return [tenant for (tenant,) in superuser.execute(f"{sql} ORDER BY 1", [last])]

    add_job_type()
    otto, omar = add_person("otto", *tenants), add_person("omar", None)
    assert filed_under(otto, "take") == [None], "no tenant has it"
    make_item(State.UNKNOWN, tenants[1])
    for verb in ("take", "assign", "leave"):
        assert filed_under(otto, verb) == filed_under(omar, verb) == [tenants[1]]
    make_item(State.UNKNOWN, tenants[0])
    assert (filed_under(otto, "take"), filed_under(omar, "take")) == (sorted(tenants), [None])


@pytest.mark.parametrize(
    ("reason", "held_by", "is_public"),
    [
        ("south asked", 7, False),
        ("south asked", None, False),
        ("A check failed: x", 7, False),
        ("A check failed: x", None, True),
    ],
)
def test_a_holds_reason_is_read_by_users_of_all_tenants_unless_a_check_wrote_it(
    north: str, superuser: Any, reason: str, held_by: int | None, is_public: bool
) -> None:
    superuser.execute(
        "UPDATE job_type SET held_until = now() + '1 hour', held_reason = %s, held_by = %s WHERE name = %s",
        [reason, held_by, JOB_TYPE],
    )
    for reader, reads in ((add_person("ada", north), is_public), (add_person("omar", None), True)):
        with operator_context(reader.pk):
            rows = (registered_types()[JOB_TYPE], JobType.objects.get(name=JOB_TYPE))
        assert [one.held_reason for one in rows] == [reason if reads else ""] * 2
        page = signed_in(reader).get("/job-types/", {"type": JOB_TYPE}).text
        assert ("Paused for all tenants" in page, reason in page) == (True, reads)
