"""The SQL that tests, clears and stamps a column, whichever way it stores a time or the lack of a value."""

from dataclasses import dataclass

from fencewatch.workitems.mirror.table.catalog import Column

BLANKS = {"S": "''", "N": "0"}  # by the category of a type
_ISO_NOW = """to_char(now() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')"""


@dataclass(frozen=True, eq=False)
class Field:
    """A column with a role. `str()` gives the column's quoted name."""

    column: Column
    per_second: int = 1  # for a Unix time, its units per second
    has_blanks: bool = False  # 0 or '' means "no value", although the column accepts NULL

    def __str__(self) -> str:
        return self.column.quoted

    @property
    def empty(self) -> str:
        """The SQL literal that means "no value" in this column, or "" if the column has none."""
        if self.column.category == "B":
            return "false"
        if self.column.is_not_null or self.has_blanks:
            return BLANKS.get(self.column.category, "")
        return "NULL"

    @property
    def is_set(self) -> str:
        """The SQL condition that the column has a value."""
        return {"false": str(self), "NULL": f"{self} IS NOT NULL"}.get(self.empty, f"{self} <> {self.empty}")

    @property
    def is_unset(self) -> str:
        """The opposite of `is_set`."""
        if self.has_blanks:
            return f"({self} IS NULL OR {self} = {self.empty})"
        return {"false": f"{self} IS NOT TRUE", "NULL": f"{self} IS NULL"}.get(self.empty, f"{self} = {self.empty}")

    @property
    def time(self) -> str:
        """The SQL for the column's value as a timestamp."""
        unix = f"to_timestamp({self} / {self.per_second}.0)" if self.per_second > 1 else f"to_timestamp({self})"
        return {"N": unix, "S": f"nullif({self}, '')::timestamptz"}.get(self.column.category, str(self))

    @property
    def now(self) -> str:
        """The SQL value that sets the column to the present time, or to true if it is a flag."""
        scale = f" * {self.per_second}" if self.per_second > 1 else ""
        unix = f"floor(extract(epoch FROM now()){scale})"
        return {"N": unix, "S": _ISO_NOW, "B": "true"}.get(self.column.category, "now()")

    @property
    def never(self) -> str:
        """A time so far ahead that the row never falls due. It is not infinity, which many drivers cannot load."""
        unix = 2**31 - 1 if self.column.type == "integer" else 7_258_118_400 * self.per_second
        return str(unix) if self.column.category == "N" else "'2200-01-01T00:00:00Z'"
