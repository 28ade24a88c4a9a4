"""Evidence bundles that earlier releases wrote verify with today's checker."""

import itertools
from pathlib import Path

import pytest

from tests.factories.audit_log import verdict_of
from tests.factories.forgeries import Forgery

SAMPLES = Path(__file__).with_name("bundle_samples")
KEYS = ("--keys", str(SAMPLES / "schema_8.pub"))


def test_a_bundle_of_the_first_format_is_proved_and_says_what_no_seal_covers() -> None:
    code, said = verdict_of(SAMPLES / "schema_8.zip", *KEYS)
    assert (code, said.split()[:2]) == (0, ["PROVED:", "2025-03"])
    assert "2 of 4 exceptions" in said.splitlines()[0]
    assert any(line.startswith("limit:") and "rights.csv" in line for line in said.splitlines())


@pytest.mark.parametrize("schema", [11, 14, 19, 27, 34])  # all but 14 are those of the data formats 3 to 6
def test_a_bundle_of_a_later_release_is_proved(schema: int) -> None:
    code, said = verdict_of(SAMPLES / f"schema_{schema}.zip", "--keys", str(SAMPLES / f"schema_{schema}.pub"))
    assert (code, said.split()[0]) == (0, "PROVED:")


def test_the_first_format_is_not_proved_without_any_of_its_entries_or_without_its_sign_off(tmp_path: Path) -> None:
    lines = [("entries.jsonl", place) for place in range(5)] + [("review.jsonl", place) for place in (0, 1, 3)]
    lines += [("neighbours.jsonl", place) for place in range(2)]
    for (name, place), redoes_counts in itertools.product(lines, (False, True)):
        forgery = Forgery(SAMPLES / "schema_8.zip")
        del forgery.files[name][place]
        if redoes_counts:
            forgery.redo_counts()
        forgery.redo_summary()
        forgery.redo_manifest()
        assert verdict_of(forgery.save(tmp_path / "forged.zip"), *KEYS)[0] in (1, 3), (name, place)
