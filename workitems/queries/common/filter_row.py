"""The type that declares a filter of the work list. The declarations are the fields of `Filters` in scope.py."""

import dataclasses
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Literal

from fencewatch.workitems.text.times import pasted_time

DIGEST = "^[0-9a-f]{64}$"
COUNTS = range(1, 2**31)


@dataclasses.dataclass(frozen=True)
class Filter:
    """One filter, from which its URL parameter, form field, API parameter, flag and SQL condition follow."""

    name: str  # in URLs, in the API and in a batch's stored query
    about: str  # its description in the API
    kind: Literal["text", "switch", "yes_no", "time", "count", "digest"] = "text"
    _: dataclasses.KW_ONLY
    choices: Mapping[Any, str] = dataclasses.field(default_factory=dict)  # the only values of a text, with labels
    max_length: int = 200
    exact: bool = False  # spaces around a text count
    several: bool = False  # it may be repeated, and its value is a tuple
    convert: Callable[[str], Any] = str  # makes the value of a text
    hint: str = ""  # advice after an invalid value
    label: str = ""  # of its field above the work list; without one, only links set it
    phrase: str = "{}"  # describes a batch that was selected with this value
    flag: str = ""  # such as `--error TEXT`; without one, commands do not offer it
    help: str = ""  # of the flag, if `about` does not do
    # SQL on the item `i`, with the parameter `%(value)s`. Filters without one choose the index ranges in lists.py.
    condition: str = ""
    condition_if_no: str = ""  # takes its place for the value `no`
    in_counters: bool = False  # the condition also works on the table `waiting_count`
    searches: bool = False  # the list may read many more items than it shows
    looks_back: bool = False  # it asks about the items' past

    def field(self, default: Any = None) -> Any:
        """Return the field of `Filters` that holds this filter's value. `default` means that it is not set."""
        return dataclasses.field(default=default, metadata={"filter": self})

    @property
    def options(self) -> dict[str, str]:
        """The texts that the filter takes, with their labels. It is empty if they cannot be listed."""
        usual = {"switch": {"yes": "Yes"}, "yes_no": {"yes": "Yes", "no": "No"}}.get(self.kind, {})
        return {str(value): label for value, label in self.choices.items()} or usual

    def parse(self, texts: Sequence[str]) -> Any:
        """Return the value for the filter's texts in a query, or None if it is not set. Raise ValueError."""
        if not (self.exact or self.options or self.kind in ("count", "digest")):
            texts = [text.strip() for text in texts]
        if self.several:
            return tuple(dict.fromkeys(self._value(text) for text in texts if text or self.options)) or None
        return self._value(texts[-1]) if texts and texts[-1] else None

    def _value(self, text: str) -> Any:
        if len(text) > self.max_length or "\0" in text or (self.options and text not in self.options):
            raise ValueError(self.name)
        match self.kind:
            case "text":
                return self.convert(text)
            case "switch" | "yes_no":
                return text == "yes"
            case "time":
                return pasted_time(text)
            case "count" if (count := int(re.sub(r"\.0*\s*$", "", text))) in COUNTS:
                return count
            case "digest" if re.fullmatch(DIGEST, text):
                return bytes.fromhex(text)
        raise ValueError(self.name)
