"""`make manifest` writes the table of metrics from the code."""

import os

from fencewatch.workitems.features.alerting.metrics.exposition import METRICS
from tests.docs.pages import ROOT
from tests.factories.generated_text import put_between

PAGE = ROOT / "docs/reference/metrics.md"


def table() -> str:
    rows = ["| metric | type | labels | meaning |", "|---|---|---|---|"]
    for metric in METRICS:
        labels = []
        for label in metric.labels:
            values = [value for value in metric.values if value] if label == metric.label else []
            labels.append(f"`{label}`" + (f": {', '.join(f'`{value}`' for value in values)}" if values else ""))
        rows.append(f"| `fencewatch_{metric.name}` | {metric.kind} | {'; '.join(labels)} | {metric.about} |")
    return "\n".join([*rows, ""])


def test_the_documents_have_the_table_of_the_metrics() -> None:
    page = put_between(PAGE, "metrics", table())
    if os.environ.get("FENCEWATCH_TEST_WRITE_MANIFEST"):
        PAGE.write_text(page)
    assert PAGE.read_text() == page, "run `make manifest`"
