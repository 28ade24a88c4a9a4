"""Endpoints that list, find and read items."""

from fencewatch.dashboard.api.actions import absent
from fencewatch.dashboard.api.context import ApiRequest, as_user, on_shard_of_item
from fencewatch.dashboard.api.endpoints import endpoint
from fencewatch.dashboard.api.fields import PathDigest
from fencewatch.dashboard.api.shapes import Item, item_as_json
from fencewatch.dashboard.people.access import TooSlow
from fencewatch.workitems.operations import actions
from fencewatch.workitems.queries import find, overview


@endpoint("GET", "items/{digest:digest}", name="item", response=Item, tag="items")
def get_item(request: ApiRequest, digest: PathDigest) -> Item:
    """Read an item.

    `offers` says what the caller may do with it now. A digest from before a key rotation still finds it.
    """
    with on_shard_of_item(request, digest), as_user(request) as person:
        item = overview.item(person.scope, find.current(person.scope, digest) or digest)
        if item is None:
            raise absent("no_such_item")
        if item.left_out:
            raise TooSlow
        return item_as_json(item, actions.offers(item.digest))
