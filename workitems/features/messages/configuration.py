"""The FENCEWATCH_MESSAGES file, which names the broker queues to take work from and to publish outcomes to.

Broker URLs contain secrets, so they never appear in an error message, a log line or the database.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from fencewatch.workitems.conf.private_file import BadFile, named_entries, read_toml
from fencewatch.workitems.text.invisible import visible

BROKERS = ("amqp", "amqps", "redis", "rediss")
SCHEMES = (*BROKERS, "sqs")
MAX_SOURCES, MAX_WORDS = 100, 100
REDELIVER_SECONDS = 60
_NAME = re.compile(r"[a-z0-9][a-z0-9-]{0,39}")
_QUEUE = re.compile(r"[A-Za-z0-9_.:{}-]{1,200}")


class BadConfiguration(BadFile):
    """The FENCEWATCH_MESSAGES file is invalid. The message names the entry and the error, but never a URL."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Source:
    """A broker queue from which work is enqueued. Its messages are limited to `tenants` and `job_types` (empty: any).

    `redeliver_seconds` is the visibility timeout for Redis. The other brokers have their own settings for that.
    """

    name: str
    url: str = field(repr=False)
    queue: str
    tenants: tuple[str, ...] = field(default=(), repr=False)
    job_types: tuple[str, ...] = ()
    redeliver_seconds: int = REDELIVER_SECONDS

    @property
    def scheme(self) -> str:
        """The URL scheme, which identifies the kind of broker."""
        return urlsplit(self.url).scheme

    @property
    def label(self) -> str:
        """The name `queue:<name>`, which is stored with each rejected message to show where it came from."""
        return f"queue:{self.name}"


@dataclass(frozen=True, kw_only=True, slots=True)
class Destination:
    """The broker queue to which work items' outcomes are published."""

    url: str = field(repr=False)
    queue: str
    identifiers: bool = False  # whether the messages also carry the real tenant and operation ids


@dataclass(frozen=True, kw_only=True, slots=True)
class Configuration:
    """The parsed FENCEWATCH_MESSAGES file: the broker queues to take work from, and the one for outcomes."""

    sources: tuple[Source, ...] = ()
    outcomes: Destination | None = None


def read(path: Path) -> Configuration:
    """Read the queues from a TOML file that only its owner may read. Raise BadConfiguration if the file is invalid."""
    try:
        found = read_toml(path)
        if set(found) - {"source", "outcomes"}:
            raise BadFile("must hold [[source]] entries, one [outcomes], and nothing else.")
        return Configuration(sources=_sources(found.get("source", [])), outcomes=_outcomes(found.get("outcomes")))
    except BadFile as error:
        raise BadConfiguration(f"FENCEWATCH_MESSAGES: the file {path.name} {error}") from None


def _sources(entries: Any) -> tuple[Source, ...]:
    if not isinstance(entries, list) or not all(isinstance(entry, dict) for entry in entries):
        raise BadFile("must write each source as a [[source]] entry.")
    return named_entries(entries, _source, kind="source", name_is=_NAME, maximum=MAX_SOURCES)


def _source(entry: Mapping[str, Any]) -> Source:
    _only(entry, {"name", "url", "queue", "tenants", "job_types", "redeliver_seconds"})
    seconds = entry.get("redeliver_seconds", REDELIVER_SECONDS)
    if not isinstance(seconds, int) or isinstance(seconds, bool) or not 1 <= seconds <= 43_200:
        raise BadFile("needs redeliver_seconds from 1 to 43,200, without quotes.")
    return Source(
        name=entry["name"],
        url=_url(entry, SCHEMES),
        queue=_queue(entry),
        tenants=_words(entry, "tenants"),
        job_types=_words(entry, "job_types"),
        redeliver_seconds=seconds,
    )


def _outcomes(entry: Any) -> Destination | None:
    if entry is None:
        return None
    try:
        if not isinstance(entry, dict):
            raise BadFile("is no table.")
        _only(entry, {"url", "queue", "identifiers"})
        identifiers = entry.get("identifiers", False)
        if not isinstance(identifiers, bool):
            raise BadFile("needs identifiers to be true or false.")
        return Destination(url=_url(entry, BROKERS), queue=_queue(entry), identifiers=identifiers)
    except BadFile as error:
        raise BadFile(f"is wrong in [outcomes]: it {error}") from None


def _only(entry: Mapping[str, Any], keys: set[str]) -> None:
    if set(entry) - keys:
        raise BadFile(f"has a key that is none of {', '.join(sorted(keys))}.")


def _url(entry: Mapping[str, Any], schemes: tuple[str, ...]) -> str:
    url = entry.get("url")
    if not isinstance(url, str) or not re.fullmatch(rf"({'|'.join(schemes)})://\S+", url):
        raise BadFile(f"needs a url that starts with {', '.join(f'{scheme}://' for scheme in schemes)}.")
    return url


def _queue(entry: Mapping[str, Any]) -> str:
    queue = entry.get("queue")
    if not isinstance(queue, str) or not _QUEUE.fullmatch(queue):
        raise BadFile("needs a queue: 1 to 200 letters, digits and _.:{}-")
    return queue


def _words(entry: Mapping[str, Any], key: str) -> tuple[str, ...]:
    if key not in entry:
        return ()
    words = entry[key]
    if words == []:
        raise BadFile(f"has an empty list of {key}. Name at least one, or remove the source if it shall take nothing.")
    if not isinstance(words, list) or len(words) > MAX_WORDS or not all(isinstance(w, str) and w for w in words):
        raise BadFile(f"needs {key} to be a list of 1 to {MAX_WORDS} texts.")
    if key == "job_types" and any(word != visible(word) for word in words):
        raise BadFile("has a job type with an invisible character, or a space around it. Type it again.")
    return tuple(words)
