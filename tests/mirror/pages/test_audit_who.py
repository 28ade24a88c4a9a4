"""A rerun that took two people belongs to its requester in each view of the audit log, for one job and for a batch."""

import csv
import io
import re
import zipfile
from datetime import UTC
from pathlib import Path

from tests.factories import batches
from tests.factories.api_client import api_of
from tests.factories.audit_log import seal_and_publish, verdict_of
from tests.factories.reviews import download
from tests.mirror.attached import Attached
from tests.mirror.queues import MAILS
from tests.mirror.team import Team

FAILED = "INSERT INTO mails (id, status, attempts) SELECT n, 'failed', 4 FROM generate_series(6, 7) n"


def listed(attached: Attached, **filters: str | int) -> list[tuple[str, str]]:
    """The `who_name` and the outcome of the entries that the API lists."""
    entries = api_of(attached.people["ada"]).get("audit-entries", **filters).json()["entries"]
    return [(entry["who_name"], entry["outcome"]) for entry in entries]


def test_reruns_belong_to_their_requester_and_agreements_to_their_approver(team: Team, attach, tmp_path: Path) -> None:
    attached = MAILS.attached(team, attach, FAILED)
    attached.redrive("4")
    attached.deny("6")
    attached.deny("7")
    batch = attached.start_batch("redrive", ["6", "7"])
    batches.decide(attached.people["ben"], "agree_to_batch", batch)
    attached.run_batches(2)
    seal_and_publish()
    ada, ben = (attached.people[name].pk for name in ("ada", "ben"))
    month = f"{attached.ours.execute('SELECT max(at) FROM audit_entry').fetchone()[0].astimezone(UTC):%Y-%m}"

    def rows_on(path: str) -> int:
        return len(re.findall(r'<tr[^>]* id="a-\d', attached.ada.get(path).text))

    assert [rows_on(f"/audit/?verb=redrive&actor_name={name}") for name in ("ada", "ben")] == [3, 0]
    assert [rows_on(f"/audit/?verb={verb}&actor_name=ben") for verb in ("agree", "agree_to_batch")] == [1, 1]
    assert listed(attached, verb="redrive", actor=ada) == [("ada", "applied")] * 3
    assert listed(attached, verb="agree", actor=ben) == [("ben", "applied")]

    review = f"/audit/reviews/{month}/"
    counts = re.findall(r'\?actor=(\d+)&amp;verb=redrive#entries">(\d+)', attached.ada.get(review).text)
    assert (counts, rows_on(f"{review}?actor={ada}&verb=redrive")) == ([(str(ada), "3")], 3)

    answer = attached.ada.post("/audit/export/", {"format": "csv", "reason": "the audit", "actor_name": "ada"})
    with zipfile.ZipFile(io.BytesIO(b"".join(answer.streaming_content))) as file:
        rows = list(csv.DictReader(io.StringIO(file.read("entries.csv").decode("utf-8-sig"))))
    assert [(row["who"], row["who_name"]) for row in rows if row["verb"] == "redrive"] == [(str(ada), "ada")] * 3

    bundle = download(attached.ada, tmp_path / "bundle.zip", month)
    with zipfile.ZipFile(bundle) as file:
        counts = re.findall(r"<td>(\w+) \(user \d+\)</td><td>redrive</td><td>(\d+)", file.read("summary.html").decode())
    assert counts == [("ada", "3")]
    assert "the summary matches them" in verdict_of(bundle, "--without-signature")[1]


def test_a_rerun_that_is_refused_after_its_agreement_belongs_to_its_requester(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach)
    attached.let_settle()
    attached.deny("4")
    attached.send(attached.form("4", "redrive"))
    agreement = attached.agreement()
    attached.ours.execute("UPDATE reconcile_run SET asked_at = asked_at - interval '30 days'")
    assert attached.send(agreement, attached.ben).status_code == 422
    assert listed(attached, verb="redrive") == [("ada", "refused")]
    assert listed(attached, verb="agree") == [("ben", "refused")]
