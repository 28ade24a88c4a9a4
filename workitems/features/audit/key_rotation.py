"""Rotation of the key that signs the published seals of every shard."""

from collections.abc import Callable
from pathlib import Path

from fencewatch.workitems.features.audit import publication
from fencewatch.workitems.features.audit.signing_keys import SigningKey, make_key, read_key, write_key
from fencewatch.workitems.features.cluster import shards


def rotate_key(path: Path, store: Callable[[], publication.Target]) -> SigningKey:
    """Replace the audit signing key in the file `path` with a new one, and return the new key.

    First, each shard publishes a signed announcement of the change. `store` returns the current shard's store of
    published seals.
    """
    following = path.with_name(path.name + ".next")
    old = read_key(path)
    for name in shards.names():
        with shards.on_shard(name):
            publication.require_not_suspended(using="keeper")
    if not following.exists():  # otherwise an interrupted rotation is resumed with its key
        write_key(following, make_key(old.name))
    new = read_key(following)
    for name in shards.names():
        with shards.on_shard(name):
            publication.hand_over(store(), old, new)
    following.replace(path)
    return new
