"""With --bundle, the offline checker accepts nothing but a bundle."""

import json
import zipfile
from pathlib import Path

import pytest

from tests.factories.audit_log import verdict_of
from tests.fixtures.processes import ROOT

SAMPLES = ROOT / "tests/upgrades"


def test_a_bundle_that_was_cut_down_to_an_export_fails(tmp_path: Path) -> None:
    bundle, keys = SAMPLES / "bundle_samples/schema_14.zip", ("--keys", str(SAMPLES / "bundle_samples/schema_14.pub"))
    assert verdict_of(bundle, "--bundle", *keys)[0] == 0
    with zipfile.ZipFile(bundle) as archive:
        archive.extract("seals.jsonl", tmp_path)
        manifest = json.loads(archive.read("manifest.json"))
    del manifest["period"], manifest["format"]
    (tmp_path / "manifest.json").write_text(json.dumps(manifest | {"files": {}}))
    assert verdict_of(tmp_path, *keys)[0] == 0
    assert verdict_of(tmp_path, "--bundle", *keys)[0] == 1


@pytest.mark.parametrize("name", ["export.zip", "proof.json"])
def test_an_export_or_a_proof_is_no_bundle(name: str) -> None:
    code, said = verdict_of(SAMPLES / "format_1_samples" / name, "--bundle", "--without-signature")
    assert (code, "this is no bundle" in said) == (1, True)
