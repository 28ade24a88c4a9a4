"""Each shard has a log of its own, and a review and its bundle say which."""

import re

from django.test import override_settings

from fencewatch.dashboard.pages.reviews import bundle
from fencewatch.workitems.features.audit import tasks
from fencewatch.workitems.features.audit.signing_keys import make_key, write_key
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from tests.factories.audit_log import run_checker, seal_and_publish
from tests.factories.people import add_person, signed_in
from tests.factories.reviews import MONTH, past_entry
from tests.features.cluster.spread import TENANT_IN, spread


def test_a_bundle_is_proved_only_for_its_shard(three, tmp_path, monkeypatch):
    spread(three)
    monkeypatch.setattr(shards, "SHORT_GRACE_SECONDS", 60)  # a busy machine is no slow database
    key, review = make_key("ops.example/audit"), f"/in/main/audit/reviews/{MONTH}/"
    write_key(tmp_path / "key", key)
    (tmp_path / "published").mkdir()
    client = signed_in(add_person("eve", TENANT_IN["east"], role="auditor"))
    metadata_sync.sync()
    monkeypatch.setattr(bundle, "sleep", lambda _: tasks.seal())
    with override_settings(AUDIT_PUBLISH=str(tmp_path / "published"), AUDIT_KEY_FILE=str(tmp_path / "key")):
        with shards.on_shard("east"):
            past_entry(TENANT_IN["east"], "reveal")
        past_entry(TENANT_IN["east"], "member_add")
        seal_and_publish()
        shown = client.get(review).text
        client.post(f"{review}sign-off/", dict(re.findall(r'name="(seal|chained|figures)" value="(\w+)"', shown)))
        download = client.post(f"{review}bundle/", {"reason": "yearly audit"})
        (tmp_path / "bundle.zip").write_bytes(b"".join(download.streaming_content))
    code, said = run_checker(tmp_path / "bundle.zip", "--key", key.public.line)
    assert 'id="one-database"' in shown
    assert (code, "in the database main, with 1 entries" in said.splitlines()[0]) == (0, True)
    assert "ask for the bundles of east, west too" in said
