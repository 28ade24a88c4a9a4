"""Path converters for the dashboard's routes. Importing this module registers them."""

from typing import ClassVar

from django.urls import register_converter
from django.urls.converters import IntConverter, StringConverter

from fencewatch.workitems.verbs import ON_BATCHES, ON_ITEMS, ON_REQUESTS


class Digest:
    """A full digest, as 64 hexadecimal digits."""

    regex = "[0-9a-f]{64}"

    def to_python(self, value: str) -> bytes:
        return bytes.fromhex(value)

    def to_url(self, value: bytes | str) -> str:
        return value if isinstance(value, str) else value.hex()


class ItemAction(StringConverter):
    """A URL path converter that matches the name of an action on one item, such as `redrive`."""

    regex = "|".join(verb.code for verb in ON_ITEMS)


class BatchAction:
    """The code of an action on a batch. The URL has only its first word: `start` for `start_batch`."""

    _codes: ClassVar = {verb.code.partition("_")[0]: verb.code for verb in ON_BATCHES}
    regex = "|".join(_codes)

    def to_python(self, value: str) -> str:
        return str(self._codes[value])

    def to_url(self, value: str) -> str:
        return value.partition("_")[0]


class Decision(StringConverter):
    """A decision on an approval request: `agree`, `decline` or `withdraw`."""

    regex = "|".join(verb.code for verb in ON_REQUESTS)


class RowId(IntConverter):
    """The id of an audit entry or a legal hold: a positive number that fits a bigint."""

    regex = "[1-9][0-9]{0,17}"


register_converter(Digest, "digest")
register_converter(RowId, "entry")
register_converter(ItemAction, "verb")
register_converter(BatchAction, "batch_verb")
register_converter(Decision, "decision")
