"""`Limit`, and a job type's limits as the database gets them. protocol/limits.sql enforces them."""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, Self

from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.jobs.payloads import JsonSchema

TENANT = "tenant"
EXAMPLE = 'limits=[Limit(running=10), Limit(starts=100, per=timedelta(minutes=1), by="tenant")]'
_MOST_LIMITS = 10
_MOST_RUNNING = 10_000
_MOST_STARTS = 10_000_000
_RATE = "Limit(starts=100, per=timedelta(minutes=1))"


@dataclass(frozen=True, kw_only=True, slots=True)
class Limit:
    """A limit on a job type, across all workers. Give either `running`, or `starts` and `per`.

    `running`: how many items may be claimed at once.
    `starts`: how many claims there may be in any period of the length `per`. Retries count.
    `by`: `"tenant"` applies the limit to each tenant. The name of an argument applies it to each value of that argument
    within a tenant. By default it applies to the whole job type.

    A limit is no fence: a frozen worker may still act after its place has gone to another. See docs/guides/limits.md.
    """

    running: int | None = None
    starts: int | None = None
    per: timedelta | None = None
    by: str | None = None

    def __new__(cls, *misplaced: object, **options: object) -> Self:
        if misplaced or options.keys() - cls.__dataclass_fields__.keys():
            raise BadJobType(f"a Limit takes running, starts, per and by, each by its name, as in {EXAMPLE}.")
        return object.__new__(cls)


@dataclass(frozen=True, kw_only=True, slots=True)
class Argument:
    """The location of an argument in a payload. The first of the `paths` that exists counts, else the JSON `default`."""

    paths: Sequence[Sequence[str]]
    default: str = "null"


@dataclass(frozen=True, kw_only=True, slots=True)
class Limits:
    """A job type's limits. Job types with the same `of` share them: a job's former names, and a task's queues.

    `arguments` locates a task's arguments. Those of any other job are the properties of its payload.
    """

    of: str
    rules: Sequence[Limit]
    arguments: Mapping[str, Argument] | None = field(default=None, repr=False)

    @classmethod
    def given(cls, limits: Any, *, of: str, arguments: Mapping[str, Argument] | None = None) -> Limits | None:
        """Wrap the option `limits` as its author wrote it. Return None if it is an empty list."""
        if isinstance(limits, Limits):
            return limits
        rules = tuple(limits) if isinstance(limits, list) else limits
        return None if rules == () else cls(of=of, rules=rules, arguments=arguments)

    @property
    def argument_names(self) -> list[str]:
        """Return the arguments that the limits name. Valid limits name at most one."""
        return sorted({rule.by for rule in self.rules if rule.by is not None and rule.by != TENANT})

    def column(self, defaults: Mapping[str, str]) -> dict[str, Any]:
        """Return the value of job_type.limits. `defaults` has the JSON of each default of the job's arguments."""
        column: dict[str, Any] = {"of": self.of, "rules": [_rule(rule) for rule in self.rules]}
        for name in self.argument_names:
            argument = (self.arguments or {}).get(name) or Argument(paths=[[name]], default=defaults.get(name, "null"))
            column["argument"] = {"name": name, "paths": argument.paths, "default": json.loads(argument.default)}
        return column

    def faults(self, schemas: Mapping[int, JsonSchema]) -> Iterator[str]:
        """Yield a sentence with an example for each mistake. Stop reading after the first."""
        rules: object = self.rules
        if not isinstance(rules, tuple) or not all(isinstance(rule, Limit) for rule in rules):
            yield f"must be a list of fencewatch.Limit, as in {EXAMPLE}."
        if len(self.rules) > _MOST_LIMITS:
            yield f"must have at most {_MOST_LIMITS} entries, as in {EXAMPLE}."
        for rule in self.rules:
            yield from _faults_of(rule)
        named = self.argument_names
        if len(named) > 1:
            yield (
                f"can use only one argument, not {' and '.join(named)}. Pass both in one, such as account_region, and"
                ' write Limit(running=2, by="account_region").'
            )
        known = _properties(schemas) if self.arguments is None else list(self.arguments)
        if named and known is not None and named[0] not in known:
            choices = ", ".join(f'"{name}"' for name in [TENANT, *known])
            yield (
                f"has by={named[0]!r}, which is no argument of the job. Choose from {choices}, as in"
                f' Limit(running=2, by="{[*known, TENANT][0]}").'
            )


def _rule(limit: Limit) -> dict[str, Any]:
    by = {None: "job_type", TENANT: "tenant"}.get(limit.by, "argument")
    if limit.per is None:
        return {"by": by, "most": limit.running}
    return {"by": by, "most": limit.starts, "seconds": limit.per.total_seconds()}


def _faults_of(limit: Any) -> Iterator[str]:
    if (limit.running is None) == (limit.starts is None):
        yield f"must give either running or starts in each Limit, as in {EXAMPLE}."
    if limit.starts is None:
        if type(limit.running) is not int or not 1 <= limit.running <= _MOST_RUNNING:
            yield f"must give running as a whole number from 1 to {_MOST_RUNNING:,}, as in Limit(running=10)."
        if limit.per is not None:
            yield f"has per beside running, but a period belongs to starts, as in {_RATE}."
    else:
        if type(limit.starts) is not int or not 1 <= limit.starts <= _MOST_STARTS:
            yield f"must give starts as a whole number from 1 to {_MOST_STARTS:,}, as in {_RATE}."
        if not isinstance(limit.per, timedelta) or not timedelta(seconds=1) <= limit.per <= timedelta(days=31):
            yield f"must give starts together with per, a timedelta from one second to 31 days, as in {_RATE}."
    if limit.by is not None and not (isinstance(limit.by, str) and limit.by and limit.by.isprintable()):
        yield 'must give by as "tenant" or the name of one argument, as in Limit(running=2, by="account").'


def _properties(schemas: Mapping[int, JsonSchema]) -> list[str] | None:
    """Return the properties that any of a job's schemas lists, or None if one of them does not list its properties."""
    if any("properties" not in schema or schema.get("additionalProperties") is True for schema in schemas.values()):
        return None
    return sorted({name for schema in schemas.values() for name in schema["properties"]} - {"version"})
