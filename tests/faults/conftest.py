"""A store for effects of type B, whose writes are counted."""

from collections.abc import Iterator
from typing import Any

import pytest

from fencewatch.workitems.jobs.targets.conditional_store import ACTED
from tests.factories.conditional_store import store, table
from tests.faults.targets import TABLE


@pytest.fixture(scope="module")
def store_url() -> Iterator[str]:
    with store() as url:
        yield url


@pytest.fixture
def written(store_url: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[list[int]]:
    """Make a table in the store. Returns the fences of the writes that it accepts."""
    from moto.dynamodb.models.table import Table  # slow to import, and most runners need none of it

    fences: list[int] = []
    put = Table.put_item

    def counting(self: Any, item_attrs: dict[str, Any], *conditions: Any, **options: Any) -> Any:
        item = put(self, item_attrs, *conditions, **options)
        if ACTED in item_attrs:  # a write that only raises the fence is no effect
            fences.append(int(item_attrs[ACTED]["N"]))
        return item

    monkeypatch.setattr(Table, "put_item", counting)
    with table(store_url, TABLE):
        yield fences
