"""The `Outcome` class, by which a classifier says what a provider's HTTP response means for the operation."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal, Self

import httpx

type Classifier = Callable[[httpx.Response], "Outcome"]


@dataclass(frozen=True, kw_only=True, slots=True)
class Outcome:
    """A classifier's verdict on one provider response. Create it with one of the five class methods.

    `code` becomes part of the item's outcome code, which all users can see: use a status or an error code, never a
    message. `reference` is the provider's id for the effect. It defaults to the response's `id`; pass "" to record
    none.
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
        """Report that the effect has happened. `reference` is the provider's id for it."""
        return cls(kind="succeeded", reference=reference)

    @classmethod
    def pending(cls, *, reference: str | None = None) -> Self:
        """Report that the provider has accepted the operation but not finished it. `reference` is its id there."""
        return cls(kind="pending", reference=reference)

    @classmethod
    def refused(cls, code: str, *, reference: str | None = None, conclusive: bool = False) -> Self:
        """Report that the provider refused permanently and did nothing. The item fails with the code `refused_<code>`.

        Set `conclusive` if the response covers the whole operation under this idempotency key, not just this request.
        Only then does it also rule out an earlier call whose response was lost.
        """
        return cls(kind="refused", code=code, reference=reference, conclusive=conclusive)

    @classmethod
    def try_later(cls, code: str, *, pauses: bool = True) -> Self:
        """Report that the provider did nothing with this request, but may accept it later.

        With `pauses`, this is a rate limit: the job type pauses for the Retry-After time, and the item loses no
        attempt. Without it, as after a 401, the item waits for its next attempt.
        """
        return cls(kind="try_later", code=code, pauses=pauses)

    @classmethod
    def doubt(cls, code: str, *, reference: str | None = None, repeat: bool = True) -> Self:
        """Report that the response leaves the outcome in doubt. Pass `repeat=False` if a retry would not resolve it."""
        return cls(kind="doubt", code=code, reference=reference, repeat=repeat)
