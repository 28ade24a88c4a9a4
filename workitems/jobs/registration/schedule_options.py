"""Validation of the options that make a job periodic. Each message says what to change, with an example."""

import hashlib
from collections.abc import Callable, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from types import NoneType, UnionType
from typing import Any, Union, get_args, get_origin, get_type_hints
from zoneinfo import ZoneInfo

from django.conf import settings

from fencewatch.workitems.errors import BadIdentifier, BadItem, BadJobType
from fencewatch.workitems.identifiers import check_tenant_id
from fencewatch.workitems.jobs import payloads
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.payloads.argument_types import TYPES, from_json
from fencewatch.workitems.jobs.registration.cron_spellings import translated
from fencewatch.workitems.jobs.schedule import Schedule

OPTIONS = ("cron", "timezone", "cron_arguments", "cron_tenants")
_CRON_CHARS = 200
_CRON = (
    'Write minute, hour, day of month, month and day of week, as in cron="0 6 * * *" for 06:00 each day, or a shorthand'
    ' such as "@daily". A sixth field for the seconds comes first.'
)
_ARGUMENTS = 'Give each required argument a value, as in cron_arguments={"days": 30}.'
_TYPED = 'Match the annotation, as in cron_arguments={"days": 30} for `days: int`.'
_PLAIN = (bool, int, float, str, list, dict, NoneType, *TYPES)
_OF_HOST = ("localtime", "posixrules", "factory")  # files beside the zones, whose meaning depends on the host


def schedule_of(job: JobType, *, cron: object, timezone: object, arguments: object, tenants: object) -> Schedule | None:
    """Return the schedule that a job type's options describe, or None if it is not periodic. Raise BadJobType."""
    if cron is None:
        for option, value in zip(OPTIONS[1:], (timezone, arguments, tenants), strict=True):
            if value is not None:
                raise _bad(
                    job.name, option, 'is for periodic jobs; leave it out, or add a schedule such as cron="0 6 * * *".'
                )
        return None
    if not isinstance(cron, str) or len(cron) > _CRON_CHARS or not cron.isascii():
        raise _bad(job.name, "cron", f"must be a cron expression of at most {_CRON_CHARS} characters. {_CRON}")
    if job.hold_twins is not None:
        raise _bad(
            job.name, "hold_twins", "would hold the runs of a periodic job, which share one payload; leave it out."
        )
    schedule = Schedule(cron=translated(cron), timezone=_zone(job.name, timezone))
    _require_times(job.name, schedule, written=cron)
    return replace(schedule, tenants=_tenants(job.name, tenants), body=_body(job, arguments))


def with_payload(
    name: str, options: Mapping[str, Any], function: Callable[..., Any], encode: Callable[[Mapping[str, Any]], bytes]
) -> dict[str, Any]:
    """Return a job's options, with `cron_arguments` as the payload's bytes if the job is periodic. Raise BadJobType."""
    arguments = options.get("cron_arguments")
    if options.get("cron") is None or isinstance(arguments, bytes):
        return dict(options)
    body = _encoded(name, arguments, encode)
    for argument, value in from_json(function, dict(arguments or {})).items():
        kinds = _annotated_types(function, argument)
        if kinds and not any(_is_a(value, kind) for kind in kinds):
            wanted = " | ".join(kind.__name__.removesuffix("Type") for kind in kinds)
            fault = f"give {argument} a value of type {type(value).__name__}, but it is annotated as {wanted}."
            raise _bad(name, "cron_arguments", f"{fault} {_TYPED}")
    return {**options, "cron_arguments": body}


def _annotated_types(function: Callable[..., Any], argument: str) -> list[type]:
    """Return the types that an argument's annotation allows, or nothing unless each of them is a plain one."""
    try:
        annotation = get_type_hints(function)[argument]
    except Exception:  # noqa: BLE001 - it may be missing, or any text
        return []
    options = get_args(annotation) if get_origin(annotation) in (Union, UnionType) else [annotation]
    kinds = [get_origin(option) or option for option in options]
    return kinds if all(kind in _PLAIN for kind in kinds) else []


def _is_a(value: object, kind: type) -> bool:
    if isinstance(value, bool):
        return kind is bool
    return isinstance(value, {float: (float, int), list: (list, tuple)}.get(kind, kind))


def _encoded(name: str, arguments: object, encode: Callable[[Mapping[str, Any]], bytes]) -> bytes:
    given = {} if arguments is None else arguments
    if not isinstance(given, Mapping) or not all(isinstance(argument, str) for argument in given):
        raise _bad(name, "cron_arguments", 'must be a dict of arguments by name, as in cron_arguments={"days": 30}.')
    try:
        return encode(given)
    except (BadItem, TypeError) as error:
        raise _bad(name, "cron_arguments", f"do not fit: {str(error).rstrip('.')}. {_ARGUMENTS}") from None


def _body(job: JobType, arguments: object) -> bytes:
    def encode(given: Mapping[str, Any]) -> bytes:
        return payloads.canonical({"version": max(job.schema), **given})

    body = arguments if isinstance(arguments, bytes) else _encoded(job.name, arguments, encode)
    found = payloads.check(body=body, payload_hash=hashlib.sha256(body).digest(), schemas=job.schema)
    if isinstance(found, payloads.NotUnderstood):
        fault = f"the rule `{found.detail.get('rule')}` fails at {found.detail.get('path') or '/'}"
        raise _bad(job.name, "cron_arguments", f"do not fit the schema: {fault}. {_ARGUMENTS}")
    return body


def _zone(name: str, given: object) -> str:
    zone = (settings.TIME_ZONE or "UTC") if given is None else given.key if isinstance(given, ZoneInfo) else given
    try:
        if isinstance(zone, str) and zone.lower() not in _OF_HOST and not zone.startswith("right/"):
            return ZoneInfo(zone).key
    except LookupError, ValueError, OSError:
        pass
    raise _bad(
        name, "timezone", f'{zone!r} is unknown; name a zone of the IANA database, as in timezone="Europe/Berlin".'
    )


def _require_times(name: str, schedule: Schedule, *, written: str) -> None:
    from cronsim import CronSimError  # only processes with a periodic job load it

    try:
        first = schedule.next_after(datetime.now(UTC))
    except CronSimError as error:
        raise _bad(name, "cron", f"{written!r} is invalid: {str(error).lower()}. {_CRON}") from None
    if first is None:
        raise _bad(name, "cron", f"{written!r} never fires in {schedule.timezone}. {_CRON}")


def _tenants(name: str, given: Any) -> Any:
    if given is None or given == "all":
        return given
    try:
        if isinstance(given, list | tuple | set | frozenset) and given:
            for tenant in given:
                check_tenant_id(tenant)
            return tuple(sorted(set(given)))
    except BadIdentifier:
        pass
    raise _bad(name, "cron_tenants", 'must be "all" or a list of tenant ids, as in cron_tenants=["acme"].')


def _bad(name: str, option: str, sentence: str) -> BadJobType:
    return BadJobType(f"{name}: {option} {sentence}")
