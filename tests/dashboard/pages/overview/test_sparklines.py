"""The small charts: shapes, gaps and text alternatives."""

import re

import pytest

from fencewatch.dashboard.templatetags.charts import describe, sparkbars, sparkline


def shape(svg, name):
    found = re.search(f'class="{name}" d="([^"]*)"', svg)
    return found and found[1]


def test_a_missing_sample_is_a_gap_and_a_zero_is_not():
    assert shape(sparkline([0, 0, 4, None, 2], "Stalled"), "line") == "M0 100V100h2V0h1M4 50V50h1"
    assert shape(sparkbars([0, 4, None, 2], "Items"), "base") == "M0 100h2M3 100h1"


def test_a_small_count_has_a_visible_bar():
    assert shape(sparkbars([1, 0, 10_000], "Items"), "bars") == "M0.1 100V92h.8V100zM2.1 100V0h.8V100z"


def test_the_limit_is_drawn_when_the_samples_come_near_it():
    assert shape(sparkline([1, 4], "Age", limit=10), "limit") is None
    assert shape(sparkline([1, 5], "Age", limit=10), "limit") == "M0 0H2"
    assert shape(sparkline([1, 20], "Age", limit=10), "limit") == "M0 50H2"


@pytest.mark.parametrize(
    ("values", "unit", "text"),
    [
        ([], "count", "no samples"),
        ([None], "count", "no samples"),
        ([0, 0], "count", "steady at 0"),
        ([0, 1200, 12], "count", "first 0, highest 1,200, last step 12"),
        ([None, 5, 1020], "seconds", "first 5 s, highest 17 min, last step 17 min; 1 of 3 samples missing"),
        ([0.5, 0.004], "share", "first 50 %, highest 50 %, last step 0.4 %"),
    ],
)
def test_the_text_alternative_gives_the_course(values, unit, text):
    assert describe(values, "Signal", unit) == f"Signal: {text}"
    assert f'aria-label="Signal: {text}"' in sparkline(values, "Signal", unit)


def test_a_label_stays_text():
    assert 'aria-label="&quot;&gt;&lt;b&gt;: steady at 1"' in sparkbars([1], '"><b>')
