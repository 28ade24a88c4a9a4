"""The lines of the HTTP API let a compatible change pass, and no other."""

import copy
from collections.abc import Callable
from typing import Any

import pytest

from fencewatch.dashboard.api import openapi, urls  # noqa: F401  # importing the routes adds the endpoints
from tests.docs.surface import http_api
from tests.docs.surface.comparison import breaks

type Change = Callable[[Any, Any], object]
TEXT = {"type": "string"}
WITH_A_REQUIRED_MEMBER = {"type": "object", "properties": {"a": TEXT}, "required": ["a"]}
BREAKING: dict[str, Change] = {
    "an operation goes": lambda paths, _: paths.pop("/tenants"),
    "a parameter goes": lambda paths, _: paths["/items"]["get"]["parameters"].pop(),
    "a parameter is required": lambda paths, _: paths["/items"]["get"]["parameters"][0].update(required=True),
    "an input is required": lambda _, schemas: schemas["Replace"]["required"].append("operation"),
    "a choice goes": lambda _, schemas: schemas["Reveal"]["properties"]["field"]["enum"].pop(),
    "a text becomes a choice": lambda _, schemas: schemas["Redrive"]["properties"]["reason"].update(enum=["a"]),
    "an output goes": lambda _, schemas: schemas["Event"]["properties"].pop("fence"),
    "an output changes its type": lambda _, schemas: schemas["Event"]["properties"]["fence"].update(type="integer"),
    "a problem loses a member": lambda _, schemas: schemas["Problem"]["properties"].pop("code"),
}
COMPATIBLE: dict[str, Change] = {
    "a new operation": lambda paths, _: paths.update({"/new/{digest}": paths["/items/{digest}/redrive"]}),
    "a new optional input": lambda _, schemas: schemas["Redrive"]["properties"].update(new=WITH_A_REQUIRED_MEMBER),
    "an input is optional": lambda _, schemas: schemas["Redrive"]["required"].pop(),
    "a new choice": lambda _, schemas: schemas["Reveal"]["properties"]["field"]["enum"].append("new"),
    "a choice becomes a text": lambda _, schemas: schemas["Reveal"]["properties"]["field"].pop("enum"),
    "a new output": lambda _, schemas: schemas["Event"]["properties"].update(new=TEXT),
}


@pytest.mark.parametrize("change", [*BREAKING, *COMPATIBLE])
def test_only_a_breaking_change_is_reported(change: str) -> None:
    document = copy.deepcopy(openapi.document())
    before = set(http_api.lines(document))
    (BREAKING | COMPATIBLE)[change](document["paths"], document["components"]["schemas"])
    after = set(http_api.lines(document))
    assert after != before
    assert bool(breaks(before, after)) == (change in BREAKING)
