"""The pages and commands of an attached table do not mention the features that such a table lacks."""

import csv
import html
import io
import re
from argparse import ArgumentParser, _SubParsersAction
from collections.abc import Iterator
from typing import Any

import pytest
from django.core.management import call_command, get_commands, load_command_class
from django.urls import URLPattern, resolve

from fencewatch.dashboard import urls
from fencewatch.workitems.conf.abilities import ATTACHED
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.features.alerting.metrics.tasks import count
from fencewatch.workitems.features.alerting.runbooks import runbooks
from fencewatch.workitems.features.readiness.doctor.installation import CHECKS
from fencewatch.workitems.management import command_line
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import labels
from tests.mirror.crawling import crawl
from tests.mirror.team import Team

LACKED = re.compile(
    r"(?i)celery|type F\b|\bF ·|paus|  hold$|release_hold|\breplac(?!es it)|readiness|no-go|attestation|attest data|\bdrill"
    r"|cut[ _-]overs?\b|switch[ _]back|shadow|priorit|\blimits? of\b|suspected duplicate|mark as seen|first run|take-?over"
    r"|taken over|tenant move|\bshards\b|quarantine rate|\bsweep|\bpending\b(?! payments)|webhook|producer token|worker access|\badopt|@job|\w=True"
    r"|fencewatch (?:setup|worker|sync_job_types)"
)
# Live updates and batches can be paused on any table.
OF_ANY_TABLE = re.compile(r"(?i)pause (?:or resume )?live|paused in this browser|pause batch")


def hits(texts: dict[str, str]) -> list[str]:
    """Return each match of LACKED with the text around it, and one page or command where it occurs."""
    found = {
        line[max(0, one.start() - 40) : one.end() + 30]: place
        for place, text in texts.items()
        for line in OF_ANY_TABLE.sub("", text).splitlines()
        for one in LACKED.finditer(line)
    }
    return [f"{place}: {words}" for words, place in found.items()]


def readable(page: str) -> str:
    """A page's text with its options, tooltips and placeholders."""
    with_hints = re.sub(r'<[^>]*?(?:title|placeholder)="([^"]*)"[^>]*>', r" \1 ", page)
    return html.unescape(" ".join(re.sub(r"<[^>]+>", " ", with_hints).split()))


def test_no_page_mentions_a_feature_that_an_attached_table_lacks(team: Team, attach) -> None:
    team.run("ALTER TABLE work_item ADD kind text DEFAULT 'mail'")
    for state in State:
        team.add(state, 2 if state in (State.UNKNOWN, State.CLAIMED) else 1)
    attached = attach(columns=["job_type=kind"])
    attached.deny("unknown-1")
    attached.send(attached.form("unknown-1", "redrive"))
    attached.start_batch("revoke", ["claimed-1"])
    attached.run_batches()
    count()
    add_membership(user_id=attached.people["ada"].pk, tenant_id=None, role="administrator")
    plain = [one for one in urls.urlpatterns if isinstance(one, URLPattern) and not one.pattern.converters]
    starts = [f"/{one.pattern}" for one in plain if not str(one.name).startswith(("api-", "oidc-"))]
    entries = [
        f"/audit/{one}/" for (one,) in attached.ours.execute("SELECT max(entry_id) FROM audit_entry GROUP BY verb")
    ]

    found = crawl(attached, [*starts, *map(attached.page, attached.items()), *entries], of_each=3)

    pages = {
        path: page.text for path, page in found.items() if page.status_code == 200 and "html" in page["Content-Type"]
    }
    routes = {resolve(path.partition("?")[0]).url_name for path in pages}
    assert routes >= {"item", "cause", "group", "batch", "entry", "review", "rights", "people", "job-types", "data"}
    # Skip the text below the list of alerts. It comes from the manual, which also covers tables that are not attached.
    pages["/runbooks/"] = pages["/runbooks/"].partition("</table>")[0]
    assert "FencewatchManyUnknown" in pages["/runbooks/"]
    assert not (lacked := hits({path: readable(page) for path, page in pages.items()})), "\n".join(lacked)
    rights = {line[3] for line in csv.reader(attached.ada.get("/audit/rights/?format=csv").text.splitlines())}
    assert rights & {"redrive", "hold", "replace"} == {"redrive"}
    assert "Pause job type" in attached.text("/audit/?verb=hold"), "an old link keeps its filter"
    assert attached.text("/job-types/?type=legacy").lower().count("not declared") == 1


def helps(parser: ArgumentParser) -> Iterator[tuple[str, str]]:
    """The help of a command, and of each subcommand that it lists."""
    yield parser.prog, " ".join(parser.format_help().split())
    for action in parser._actions:
        if isinstance(action, _SubParsersAction):
            for listed in action._choices_actions:
                yield from helps(action.choices[listed.dest])


def printed(*words: str) -> str:
    call_command(*words, stdout=(output := io.StringIO()))
    return output.getvalue()


def test_no_command_mentions_a_feature_that_an_attached_table_lacks(
    attach, monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    attached = attach()
    monkeypatch.setenv("FENCEWATCH_ATTACHED_DATABASE_URL", attached.team.url)
    command_line.main(["fencewatch", "--help"])
    texts = {
        "commands": capsys.readouterr().out,
        "permissions": printed("permission", "list"),
        "runbooks": printed("runbook"),
        "doctor": "\n".join(f"{check.name}: {check.ok}" for check in CHECKS if check.on_mirror is not False),
    }
    names = ("work", "batch", "permission", "member", "team", "token", "audit", "erase", "keeper", "restored", "web")
    parsers = {name: load_command_class(get_commands()[name], name).create_parser("fencewatch", name) for name in names}
    texts |= {prog: text for parser in parsers.values() for prog, text in helps(parser)}
    texts |= {prog: re.sub("paused?", "", text) for prog, text in texts.items() if prog.startswith("fencewatch batch")}

    assert not (found := hits(texts)), "\n".join(found)
    assert "fencewatch doctor" in texts["commands"]
    assert "operator  reconcile" in texts["permissions"]
    assert "--stalled" in texts["fencewatch work list"]
    assert parsers["work"].parse_args(["list", "--pending", "--event", "takeover"]).pending, "old arguments still parse"


def test_every_permission_entry_command_and_runbook_that_attach_hides_exists() -> None:
    assert ATTACHED.lacking("permissions").keys() <= labels.PERMISSIONS.keys()
    assert ATTACHED.lacking("entries").keys() <= labels.ENTRIES.keys()
    assert ATTACHED.lacking("commands").keys() <= get_commands().keys()
    assert ATTACHED.lacking("runbooks").keys() <= runbooks().keys()
