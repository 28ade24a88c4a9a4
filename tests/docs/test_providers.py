"""The manual's tables of providers' operations and of old statuses are those of the code."""

import os
from collections.abc import Iterator
from datetime import timedelta

import pytest

from fencewatch.compat import statuses
from fencewatch.providers import Adyen, PayPal, Stripe
from fencewatch.workitems.features.presets.operations import UNRECORDED, UNSEEN, Operation
from fencewatch.workitems.features.presets.preset import Preset
from tests.docs.pages import ROOT
from tests.factories.generated_text import put_between


def quoted(words: str) -> str:
    return ", ".join(f"`{word}`" for word in words.split())


def line_of(operation: Operation, api: Preset) -> str:
    method, _, paths = operation.requests.partition(" ")
    request = (
        f"an SDK's hidden request that returns this object: `{paths}`"
        if method == UNSEEN
        else f"{method} {quoted(paths)}"
    )
    if operation.after:
        request += f", if its own response was {quoted(operation.after.removesuffix(UNRECORDED))}"
    listed = operation.resource.statuses
    cells = (
        "any" if words == listed and " " in words else quoted(words)
        for words in (operation.succeeded, operation.pending, operation.failed)
    )
    time = operation.pending_for or api.pending_for
    limit = f"{time.days} days" if time.days else f"{time // timedelta(hours=1)} h"
    waits = f"{quoted(operation.look_up or '') or 'webhook'}; {limit}" if operation.pending else ""
    return f"| {request} | {'yes' if operation.takes_key else '**no**'} | {' | '.join(cells)} | {waits} |"


def operations() -> Iterator[str]:
    for api in (Stripe(""), Adyen(""), PayPal("", "")):
        yield f"### {api.system}'s operations\n"
        yield "| request | key | succeeded | pending | failed | if pending: lookup; limit |\n|---|---|---|---|---|---|"
        yield from (line_of(operation, api) for operation in api._table.operations)
        yield ""


def old_statuses() -> Iterator[str]:
    yield "| outcome | statuses |\n|---|---|"
    for outcome in ("succeeded", "pending", "refused"):
        words = sorted(word for word, meaning in statuses.MEANINGS.items() if meaning == outcome)
        yield f"| {outcome} | {quoted(' '.join(words))} |"
    yield ""


@pytest.mark.parametrize(
    ("page", "marker", "lines"),
    [("reference/providers.md", "operations", operations), ("reference/old-spellings.md", "statuses", old_statuses)],
)
def test_the_documents_have_the_generated_table(page, marker, lines):
    path, generated = ROOT / "docs" / page, "\n".join(lines())
    if os.environ.get("FENCEWATCH_TEST_WRITE_MANIFEST"):
        path.write_text(put_between(path, marker, generated))
    assert generated in path.read_text(), "run `make manifest`"
    assert path.read_text() == put_between(path, marker, generated), "run `make manifest`"
