"""Evidence bundles that earlier releases wrote verify with today's checker."""

from pathlib import Path

from fencewatch.workitems.audit import check_audit

SAMPLES = Path(__file__).with_name("bundle_samples")


def test_the_first_form_of_a_bundle_still_verifies():
    key = check_audit.read_key((SAMPLES / "schema_8.pub").read_text().strip())
    found = check_audit.check_file(str(SAMPLES / "schema_8.zip"), [key])
    assert "the summary matches them" in found
    assert "the sign-off of 2025-Q1 by eva (user 1) for all tenants is bound to seal 4" in found
