"""The sources from which Fencewatch reads the outcomes and payloads of foreign workers' items: URL, SQL query or S3.

All are read-only and have a timeout. Only the type of an error is reported, because libraries' error messages may
contain URLs, passwords and identifiers.
"""

import asyncio
import importlib.util
import os
import re
import socket
import ssl
from collections.abc import Collection, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import cache, cached_property
from threading import Timer
from typing import Any, Self

import httpx
import psycopg
from psycopg.conninfo import conninfo_to_dict
from sqlparse import lexer, tokens

from fencewatch.version import __version__
from fencewatch.workitems.errors import InDoubt
from fencewatch.workitems.features.foreign.bodies import Body
from fencewatch.workitems.features.foreign.oauth import METHODS, ClientCredentials
from fencewatch.workitems.features.foreign.templates import Allowed, Identifiers, Template, is_allowed, names_of
from fencewatch.workitems.features.foreign.toml_file import Table
from fencewatch.workitems.jobs.http.http_request import Exchange
from fencewatch.workitems.jobs.stores import StoreUnreachable
from fencewatch.workitems.jobs.targets.sent_once import async_http
from fencewatch.workitems.mirror.table.client_urls import read_url

_ORIGIN = re.compile(r"https?://[^/?#\s]+(/|\?|\Z)")
_BUCKET = re.compile(r"s3://[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]/")
_HEADER = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+")
_SECRET_HEADER = re.compile(r"authorization|cookie|api.?key|token|secret", re.IGNORECASE)
_PASSWORD = re.compile(r"://[^/@:]*:(?!\$\{)[^/@]+@|password ?= ?(?! ?'?\$\{)")
_USE_A_VARIABLE = "holds a secret. Put it into an environment variable, and write ${NAME} in its place."
_BYTEA = psycopg.postgres.types["bytea"].oid
_OAUTH_FIELDS = ("client_id", "client_secret", "scope", "audience")
_FOLDS_ROWS = re.compile(
    r"\b(limit|fetch|distinct|group|exists|union)\b|(max|min|count|sum|_or|_and|_agg) ?\(", re.IGNORECASE
)
_DROPS_ROWS = re.compile(r"\b(limit|fetch|distinct\s+on)\b", re.IGNORECASE)
# A transaction keeps a lock on each table that it has read, also through a view or a function.
_WHY_BEHIND = """
SELECT CASE WHEN pg_is_in_recovery() THEN 'the database is a replica, which may be behind'
            WHEN bool_or(c.oid IN (SELECT srrelid FROM pg_subscription_rel))
            THEN 'a table is a copy by logical replication, which may be behind'
            WHEN bool_or(c.relkind = 'm') THEN 'the query reads a materialized view, which may be behind'
            WHEN bool_or(c.relkind = 'f') THEN 'the query reads a foreign table, whose server may be behind'
            WHEN bool_or(c.relkind = 'r' AND c.relpersistence = 'u') THEN 'a table is unlogged, so a crash empties it' END
  FROM pg_locks l JOIN pg_class c ON c.oid = l.relation
 WHERE l.pid = pg_backend_pid()
"""


class SourceError(Exception):
    """A URL, query or bucket gave no usable response. Users see the message, which has no identifier or secret."""


class TooLarge(SourceError):
    """The response from a URL, query or bucket exceeds its size limit."""


@dataclass(frozen=True, kw_only=True)
class Url:
    """A URL from which an item's outcome or payload is read, without redirects or proxies."""

    url: Template
    headers: Mapping[str, Template]
    method: str
    body: Body | None
    oauth: ClientCredentials | None
    timeout: int

    @classmethod
    def read(cls, table: Table, allowed: Allowed, timeout: int) -> Self:
        """Parse the keys of a request in a TOML section. `allowed` names the valid placeholders. Raises BadFile."""
        url, given = _url(table, "url", allowed), table.table("headers")
        headers = {name: Template.read(given, name, allowed) for name in given.values}
        for name, header in headers.items():
            if not _HEADER.fullmatch(name) or not "".join(header.texts).isascii():
                given.refuse(name, "is not a valid header: its name and its value must be plain ASCII.")
            if name.lower() == "host" and header.placeholders:
                given.refuse(name, "must have no placeholder.")
            if _SECRET_HEADER.search(name) and "{" not in given.values[name]:
                given.refuse(name, _USE_A_VARIABLE)
            if name.lower() == "authorization" and "oauth" in table:
                given.refuse(name, "has no effect beside oauth.")
        method = table.choice("method", ("get", "post")).upper()
        if "body" in table and method != "POST":
            table.refuse(
                "body", 'needs method = "POST". Make sure that this request only reads: it is sent many times.'
            )
        body = Body.read(table) if "body" in table else None
        oauth = _oauth(table.table("oauth")) if "oauth" in table else None
        return cls(url=url, headers=headers, method=method, body=body, oauth=oauth, timeout=timeout)

    @property
    def of_request(self) -> set[str]:
        """The names of the placeholders in the URL and the body."""
        return {*self.url.placeholders, *(self.body.placeholders if self.body else ())}

    @property
    def placeholders(self) -> set[str]:
        """The names of the placeholders, such as `{operation_id}`, in the URL, the body and the headers."""
        return self.of_request | {name for header in self.headers.values() for name in header.placeholders}

    def get(self, identifiers: Identifiers, *, limit: int) -> httpx.Response:
        """Ask this URL about an item, and return the response, whatever its status. Raises NotSent or SourceError."""
        headers = httpx.Headers({"User-Agent": f"Fencewatch/{__version__}", "Accept": "application/json, */*;q=0.5"})
        headers.update({"Content-Type": self.body.content_type} if self.body else {})
        headers.update({name: header.header(identifiers) for name, header in self.headers.items()})
        headers.update({"Accept-Encoding": "identity", "Cache-Control": "no-cache"})  # a cached 404 proves nothing
        content = self.body.filled(identifiers) if self.body else None
        try:
            request = httpx.Request(self.method, self.url.url(identifiers), headers=headers, content=content)
            return asyncio.run(self._send(request, limit))
        except InDoubt:
            raise TooLarge(f"the reply is larger than {limit:,} bytes") from None
        except TimeoutError, httpx.TimeoutException:
            raise SourceError(f"no reply within {self.timeout} s") from None
        except (httpx.HTTPError, httpx.InvalidURL, OSError) as error:
            cause = "its certificate is not trusted" if "CERTIFICATE_VERIFY" in str(error) else type(error).__name__
            raise SourceError(f"the server was not reached ({cause})") from None

    async def _send(self, request: httpx.Request, limit: int) -> httpx.Response:
        # httpx timeouts restart with each byte, hence the overall one. A new client shares no cookies between tenants.
        async with (
            asyncio.timeout(self.timeout),
            async_http(base_url="", timeout=self.timeout, verify=_tls()) as client,
        ):

            async def send(one: httpx.Request) -> httpx.Response:
                return await Exchange(one, limit=limit).send_async(client)

            return await (self.oauth.authorized(request, send) if self.oauth else send(request))

    def payload(self, identifiers: Identifiers, *, limit: int) -> bytes | None:
        """Fetch a payload, or return None on HTTP 404 or 410. Raises NotSent or SourceError."""
        reply = self.get(identifiers, limit=limit)
        if reply.status_code in (404, 410):
            return None
        if reply.status_code != 200:
            raise SourceError(f"HTTP {reply.status_code}{', and no redirect is followed' if reply.is_redirect else ''}")
        return reply.content


@dataclass(frozen=True, kw_only=True)
class Query:
    """A read-only SELECT that fetches an item's outcome or payload. `parameters` names the values of $1, $2, …."""

    database: Mapping[str, Any] = field(repr=False)
    statement: str
    parameters: tuple[str, ...]
    timeout: int

    @classmethod
    def read(cls, table: Table, allowed: Allowed, timeout: int) -> Self:
        """Parse `database` and `query` in a TOML section. `allowed` names the valid placeholders. Raises BadFile."""
        if "database" not in table:
            table.refuse("query", 'needs a database beside it, such as database = "${SHOP_DATABASE_URL}".')
        address = Template.read(table, "database").texts[0]
        if _PASSWORD.search(table.values["database"]):
            table.refuse("database", _USE_A_VARIABLE)
        try:
            database = conninfo_to_dict(address) | read_url(address).parameters  # the strictest TLS option wins
        except psycopg.ProgrammingError:
            table.refuse("database", "must have the form postgresql://role:password@host:port/database.")
        statement, parameters = _statement(table, allowed)
        return cls(database=database, statement=statement, parameters=parameters, timeout=timeout)

    @property
    def placeholders(self) -> set[str]:
        """The names of the placeholders, such as `:operation_id`, that this SQL query uses."""
        return set(self.parameters)

    @property
    def shows_each_row(self) -> bool:
        """False if the query may show two records as one, by a LIMIT or an aggregate."""
        return not _FOLDS_ROWS.search(self.statement)

    def records(self, identifiers: Identifiers, *, maximum: int) -> tuple[list[Any], str]:
        """Run the query, and return up to `maximum` rows as JSON objects, plus a caveat or "". Raises SourceError.

        The caveat says why rows may be missing: they come from a copy, are hidden, are too many, or a LIMIT drops them.
        """
        with self._cursor() as cursor:
            try:
                with cursor.connection.transaction():
                    cursor.execute("SET LOCAL row_security = off")  # a policy that hides rows now raises an error
                    rows = self._run(cursor, identifiers, "to_json(answer.*)", limit=maximum).fetchall()
                ((caveat,),) = cursor.execute(_WHY_BEHIND).fetchall()
            except psycopg.errors.InsufficientPrivilege:
                rows = self._run(cursor, identifiers, "to_json(answer.*)", limit=maximum).fetchall()
                caveat = "row-level security may hide the row from this role"
        if len(rows) == maximum or (rows and _DROPS_ROWS.search(self.statement)):
            caveat = caveat or "the query may have more rows than it returns"
        return [row[0] for row in rows], caveat or ""

    def payload(self, identifiers: Identifiers, *, limit: int) -> bytes | None:
        """Fetch up to `limit` + 1 bytes of a payload, or return None if there is no row. Raises SourceError."""
        with self._cursor() as cursor:
            columns = self._run(cursor, identifiers, "*", limit=0).description or []
            if len(columns) != 1:
                raise SourceError(f"the query returns {len(columns)} columns instead of one")
            body = "body" if columns[0].type_code == _BYTEA else "convert_to(body::text, 'UTF8')"
            rows = self._run(cursor, identifiers, f"substr({body}, 1, {limit + 1})", "(body)", limit=2).fetchall()
        if len(rows) > 1:
            raise SourceError("the query returns several rows")
        return rows[0][0] if rows else None

    def _run(
        self, cursor: psycopg.Cursor[Any], identifiers: Identifiers, columns: str, names: str = "", *, limit: int
    ) -> psycopg.Cursor[Any]:
        # This enforces a single SELECT: PostgreSQL accepts no other subquery, and one statement with parameters.
        whole = f"SELECT {columns} FROM (\n{self.statement}\n) AS answer {names} LIMIT {limit}"  # noqa: S608
        return cursor.execute(whole.encode(), [identifiers[name] for name in self.parameters])

    @contextmanager
    def _cursor(self) -> Iterator[psycopg.Cursor[Any]]:
        """Yield a cursor in a read-only transaction that is always rolled back."""
        options = {"application_name": "fencewatch look-up", **self.database}
        options |= {"connect_timeout": self.timeout, "client_encoding": "UTF8"}
        try:
            with (
                closing(psycopg.connect(cursor_factory=psycopg.RawCursor, **options)) as connection,
                _cut_after(self.timeout + 1, connection.fileno()),
            ):
                connection.read_only = True
                cursor = connection.cursor()
                cursor.execute("SELECT set_config('statement_timeout', $1, true)", [f"{self.timeout}s"])
                yield cursor
                connection.rollback()
        except psycopg.errors.QueryCanceled:
            raise SourceError(f"no answer within {self.timeout} s") from None
        except psycopg.Error as error:
            if error.sqlstate:
                raise SourceError(f"the query failed ({type(error).__name__}, SQLSTATE {error.sqlstate})") from None
            cause = "refused the sign-in" if "FATAL" in str(error) else "was not reached"
            raise SourceError(f"the database {cause}") from None


@dataclass(frozen=True, kw_only=True)
class Bucket:
    """An S3 or compatible bucket from which items' payloads are read. Credentials come from boto3's default chain."""

    url: Template
    endpoint: str | None = field(repr=False)
    timeout: int

    @classmethod
    def read(cls, table: Table, allowed: Allowed, timeout: int) -> Self:
        """Build an S3 source from a TOML section, whose URL may use the placeholders in `allowed`. Raises BadFile."""
        url = Template.read(table, "bucket", allowed)
        if not _BUCKET.match(url.texts[0]):
            table.refuse(
                "bucket", "must have the form s3://name/folder/{payload_ref}, with no placeholder in the name."
            )
        endpoint = _url(table, "endpoint", ()).texts[0] if "endpoint" in table else None
        return cls(url=url, endpoint=endpoint, timeout=timeout)

    @property
    def placeholders(self) -> set[str]:
        """The names of the placeholders, such as `{payload_ref}`, in the template for the S3 object key."""
        return set(self.url.placeholders)

    def payload(self, identifiers: Identifiers, *, limit: int) -> bytes | None:
        """Fetch up to `limit` + 1 bytes of an S3 object, or None if it is missing. Raises NotSent or SourceError."""
        from fencewatch.workitems.jobs.s3_payloads import read_object  # imports boto3, which is slow

        _, _, bucket, key = self.url.object_url(identifiers).split("/", 3)
        try:
            return read_object(self._client, bucket=bucket, key=key, limit=limit + 1)
        except StoreUnreachable as error:
            raise SourceError(str(error).rstrip(".")) from None

    @cached_property
    def _client(self) -> Any:
        from fencewatch.workitems.jobs.s3_payloads import s3

        return s3(endpoint=self.endpoint, connect_timeout=self.timeout, read_timeout=self.timeout)


def source_in(table: Table, kinds: Collection[str], allowed: Allowed) -> Url | Query | Bucket:
    """Return the URL, query or bucket that a TOML section declares. Raises BadFile.

    The section must have exactly one of the keys in `kinds`. `allowed` lists the valid placeholders.
    """
    named = [kind for kind in kinds if kind in table]
    if len(named) != 1:
        table.refuse("", f"needs exactly one of these keys: {', '.join(kinds)}.")
    of_url = dict.fromkeys(("headers", "method", "body", "oauth"), "url")
    for key, kind in {**of_url, "database": "query", "endpoint": "bucket"}.items():
        if key in table and kind not in table:
            table.refuse(key, f"has no effect without {kind}.")
    sources: Mapping[str, type[Url | Query | Bucket]] = {"url": Url, "query": Query, "bucket": Bucket}
    # A reconcile run has at least 30 seconds.
    return sources[named[0]].read(table, allowed, table.seconds("timeout", "10s", maximum="25s"))


def _oauth(table: Table) -> ClientCredentials:
    table.only(("token_url", "auth_method", *_OAUTH_FIELDS))
    if missing := [key for key in ("token_url", "client_id", "client_secret") if key not in table]:
        table.refuse("", f"needs {' and '.join(missing)}.")
    if "${" not in table.text("client_secret", maximum=2_000):
        table.refuse("client_secret", _USE_A_VARIABLE)
    if importlib.util.find_spec("authlib") is None:
        table.refuse("", "needs the package authlib. Install it.")
    fields = {key: Template.read(table, key).texts[0] for key in _OAUTH_FIELDS if key in table}
    return ClientCredentials(_url(table, "token_url", ()).texts[0], table.choice("auth_method", METHODS), fields)


def _url(table: Table, key: str, allowed: Allowed) -> Template:
    url = Template.read(table, key, allowed)
    origin = _ORIGIN.match(url.texts[0])
    if origin is None or (url.placeholders and not origin[1]):
        table.refuse(key, "must begin with http:// or https:// and a host. Placeholders must come after the host.")
    if _PASSWORD.search(table.values[key]):
        table.refuse(key, _USE_A_VARIABLE)
    if "#" in "".join(url.texts):
        table.refuse(key, "has a #, after which nothing would be sent. Write %23.")
    try:
        parsed = httpx.URL("x".join(url.texts))
        is_valid = parsed.host and 0 <= (parsed.port or 0) < 2**16
    except httpx.InvalidURL, ValueError:
        is_valid = False
    if not is_valid:
        table.refuse(key, "is not a valid URL. Check its host and port.")
    return url


def _statement(table: Table, allowed: Allowed) -> tuple[str, tuple[str, ...]]:
    """Return a TOML section's SQL query with `$n` in place of each `:name`, and the names in that order."""
    parts: list[str] = []
    parameters: list[str] = []
    words: list[str] = []
    for kind, text in lexer.tokenize(table.get("query", str, "")):  # type: ignore[no-untyped-call]
        if kind in tokens.Name.Placeholder and text[0] in ":$%":
            if text[0] != ":" or not is_allowed(text[1:], allowed):
                table.refuse("query", f"has {text[:40]}. Its parameters are :{', :'.join(names_of(allowed))}.")
            parameters.append(text[1:])  # a repeated name gets a new $n, whose type is then inferred separately
            parts.append(f"${len(parameters)}")
        elif text != ";":
            parts.append(text)
        if text.strip() and kind not in tokens.Comment:
            words.append(text.upper())
    if not words or words[0] not in ("SELECT", "WITH", "VALUES", "(") or ";" in words[:-1] or "\0" in "".join(parts):
        table.refuse("query", "must be one SELECT statement.")
    return "".join(parts), tuple(parameters)


@contextmanager
def _cut_after(seconds: float, descriptor: int) -> Iterator[None]:
    """Shut a socket down after `seconds`, in case the server is frozen and cannot enforce its own timeout."""
    with socket.socket(fileno=os.dup(descriptor)) as copy:

        def cut() -> None:
            with suppress(OSError):
                copy.shutdown(socket.SHUT_RDWR)

        timer = Timer(seconds, cut)
        timer.daemon = True
        timer.start()
        try:
            yield
        finally:
            timer.cancel()
            timer.join()


@cache
def _tls() -> ssl.SSLContext:
    return httpx.create_ssl_context()
