"""The quick look at a payload accepts nothing that the full validator refuses."""

from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from jsonschema import FormatChecker

from fencewatch.workitems.jobs.payloads import validator

NUMBERS = st.one_of(st.integers(-4, 4), st.integers(-(2**70), 2**70), st.floats(-4, 4), st.just(10**400))
SIZES = st.integers(0, 3)
VALUES = st.recursive(
    st.one_of(st.none(), st.booleans(), NUMBERS, st.sampled_from(["", "a", "é", "🙂🙂", "aaaa"])),
    lambda inner: st.one_of(
        st.lists(inner, max_size=3), st.dictionaries(st.sampled_from(["a", "b", "version"]), inner, max_size=3)
    ),
    max_leaves=8,
)
TYPES = st.sampled_from(["object", "array", "string", "integer", "number", "boolean", "null"])
RULES: dict[str, st.SearchStrategy[Any]] = {
    "type": st.one_of(TYPES, st.lists(TYPES, min_size=1, max_size=2, unique=True)),
    "const": VALUES,
    "enum": st.lists(VALUES, min_size=1, max_size=3),
    "required": st.lists(st.sampled_from(["a", "b"]), max_size=2, unique=True),
    **dict.fromkeys(("minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"), NUMBERS),
    **dict.fromkeys(("minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties"), SIZES),
}
SCHEMAS = st.recursive(
    st.fixed_dictionaries({}, optional=RULES),
    lambda inner: st.fixed_dictionaries(
        {},
        optional={
            **RULES,
            "items": inner,
            "additionalProperties": st.one_of(st.booleans(), inner),
            "properties": st.dictionaries(st.sampled_from(["a", "b", "version"]), inner, max_size=3),
        },
    ),
    max_leaves=4,
)


@given(VALUES, SCHEMAS)
def test_what_the_quick_look_accepts_follows_the_schema(value: Any, schema: dict[str, Any]) -> None:
    if validator.surely_follows(value, schema):
        full = validator.VALIDATOR(schema, format_checker=FormatChecker())
        assert list(full.iter_errors(value)) == []


def test_a_schema_with_a_pattern_or_a_format_gets_no_quick_look() -> None:
    """The libraries read them differently."""
    for rule in ({"pattern": "^a$"}, {"format": "date"}, {"properties": {"a": {"items": {"pattern": "a"}}}}):
        assert not validator.surely_follows("a", rule)
        assert not validator.surely_follows({}, {"properties": {"b": rule}})
    assert validator.surely_follows("a", {"type": "string"})
