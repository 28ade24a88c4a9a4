"""Alerts and dashboard ask for metrics, labels and values that exist."""

import re

import yaml

from fencewatch.workitems.features.alerting.metrics.exposition import METRICS
from tests.factories.dashboard import queries
from tests.fixtures.processes import ROOT

ASKED = re.compile(r"fencewatch_(\w+?)(?:_bucket)?\b(?:\{([^}]*)\})?")
CONDITION = re.compile(r'(\w+)=~?"([^"]*)"')


def test_each_query_asks_for_metrics_labels_and_values_that_exist() -> None:
    alerts = yaml.safe_load((ROOT / "deploy/monitoring/alerts.yml").read_text())["groups"][0]["rules"]
    known = {metric.name: metric for metric in METRICS}
    asked = [found for query in [*queries(), *(alert["expr"] for alert in alerts)] for found in ASKED.findall(query)]
    assert len(asked) > 60
    assert {label for _, conditions in asked for label, _ in CONDITION.findall(conditions)} > {"job"}
    for name, conditions in asked:
        assert name in known, f"there is no metric fencewatch_{name}"
        for label, values in CONDITION.findall(conditions):
            if label != "job":
                assert label == known[name].label, f"fencewatch_{name} has no label {label}"
                assert set(values.split("|")) <= set(known[name].values), f"fencewatch_{name} has no {label} {values}"
