"""The periods of reviews: calendar months and quarters, in UTC."""

import datetime
import re
from dataclasses import dataclass

PATTERN = "2[0-9]{3}-(?:0[1-9]|1[0-2]|Q[1-4])"
_MONTHS = "January February March April May June July August September October November December".split()  # noqa: SIM905


@dataclass(frozen=True, order=True)
class Period:
    """A month or a quarter. `first` counts the months since the year 0, and `length` is 1 or 3."""

    first: int
    length: int = 1

    @classmethod
    def parse(cls, code: str) -> Period:
        """Return the period with a code such as `2026-11` or `2026-Q4`, or raise ValueError."""
        if not re.fullmatch(PATTERN, code):
            raise ValueError(f"{code!r} is no period. Write a month as 2026-11, or a quarter as 2026-Q4.")
        year, part = int(code[:4]), code[5:]
        return cls(12 * year + 3 * (int(part[1]) - 1), 3) if part[0] == "Q" else cls(12 * year + int(part) - 1)

    @classmethod
    def month_of(cls, at: datetime.datetime) -> Period:
        """Return the month in which a moment lies."""
        at = at.astimezone(datetime.UTC)
        return cls(12 * at.year + at.month - 1)

    @property
    def is_quarter(self) -> bool:
        """True for a quarter, False for a month."""
        return self.length == 3

    @property
    def code(self) -> str:
        """The period as URLs and audit entries write it."""
        year, month = divmod(self.first, 12)
        return f"{year}-Q{month // 3 + 1}" if self.is_quarter else f"{year}-{month + 1:02}"

    @property
    def label(self) -> str:
        """The period as pages write it: `November 2026` or `Q4 2026`."""
        year, month = divmod(self.first, 12)
        return f"Q{month // 3 + 1} {year}" if self.is_quarter else f"{_MONTHS[month]} {year}"

    @property
    def since(self) -> datetime.datetime:
        """The first moment of the period."""
        return datetime.datetime(self.first // 12, self.first % 12 + 1, 1, tzinfo=datetime.UTC)

    @property
    def until(self) -> datetime.datetime:
        """The first moment after the period."""
        return Period(self.first + self.length).since

    @property
    def last_day(self) -> datetime.date:
        """The last day of the period."""
        return self.until.date() - datetime.timedelta(days=1)

    @property
    def months(self) -> tuple[Period, ...]:
        """The one or three months of the period."""
        return tuple(Period(self.first + step) for step in range(self.length))

    @property
    def quarter(self) -> Period:
        """The quarter that contains the period."""
        return Period(self.first - self.first % 3, 3)
