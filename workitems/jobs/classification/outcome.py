"""Outcome: what one reply of a provider says about the effect."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal, Self

import httpx

type Classifier = Callable[[httpx.Response], "Outcome"]


@dataclass(frozen=True, kw_only=True, slots=True)
class Outcome:
    """The answer of a classifier. Make it with one of the five class methods.

    `code` becomes part of the item's outcome code, which everybody sees: a status or an error code, never a message.
    `reference` is the provider's id of the effect. Without one, the reply's `id` is noted; an empty one notes none.
    """

    kind: Literal["succeeded", "pending", "refused", "try_later", "doubt"]
    code: str = ""
    reference: str | None = None
    conclusive: bool = False
    pauses: bool = False
    repeat: bool = True

    def __post_init__(self) -> None:
        object.__setattr__(self, "code", str(self.code))  # providers' codes and ids may be numbers
        object.__setattr__(self, "reference", None if self.reference is None else str(self.reference))

    @classmethod
    def succeeded(cls, *, reference: str | None = None) -> Self:
        """The effect has happened."""
        return cls(kind="succeeded", reference=reference)

    @classmethod
    def pending(cls, *, reference: str | None = None) -> Self:
        """The provider has the operation, and has not finished it."""
        return cls(kind="pending", reference=reference)

    @classmethod
    def refused(cls, code: str, *, reference: str | None = None, conclusive: bool = False) -> Self:
        """The provider refuses for good, and has done nothing. The item fails with the outcome code `refused_<code>`.

        `conclusive`: the reply is about the operation under this key, and not only about this request. Only then does
        it also rule out an earlier call whose reply was lost.
        """
        return cls(kind="refused", code=code, reference=reference, conclusive=conclusive)

    @classmethod
    def try_later(cls, code: str, *, pauses: bool = True) -> Self:
        """The provider did nothing with this request, and may take it later.

        `pauses`: this is a rate limit. The job type pauses for the reply's Retry-After, and the item loses no attempt.
        Otherwise, as after a 401, the item waits for its next attempt.
        """
        return cls(kind="try_later", code=code, pauses=pauses)

    @classmethod
    def doubt(cls, code: str, *, reference: str | None = None, repeat: bool = True) -> Self:
        """The reply does not say whether the effect happened. `repeat=False`: the same call would not say it either."""
        return cls(kind="doubt", code=code, reference=reference, repeat=repeat)
