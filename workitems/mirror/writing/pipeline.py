"""Sends many statements in one round trip, by libpq's pipeline mode.

psycopg's own pipeline stops at the first error. A group of rows needs the result of each statement after it too.
"""

import select
from collections.abc import Sequence
from typing import Any

import psycopg
from psycopg.adapt import PyFormat, Transformer
from psycopg.errors import error_from_result
from psycopg.pq import ExecStatus
from psycopg.pq.abc import PGresult


class Reply:
    """The result of a queued statement. Reading it sends the queue. A skipped statement has the error that caused that."""

    def __init__(
        self,
        pipeline: Pipeline,
        statement: str,
        values: Sequence[Any],
        *,
        may_fail: bool,
        fails_as: psycopg.Error | None,
    ) -> None:
        self.statement, self.values, self.may_fail, self.fails_as = statement, values, may_fail, fails_as
        self.outcome: PGresult | psycopg.Error | None = None
        self._pipeline = pipeline

    def result(self) -> PGresult:
        """Return the result, or raise psycopg.Error."""
        if self.outcome is None:
            self._pipeline.send()
        if isinstance(self.outcome, psycopg.Error):
            raise self.outcome
        assert self.outcome is not None
        return self.outcome

    def rows(self) -> list[Any]:
        """Return the rows, or raise psycopg.Error."""
        result, loader = self.result(), Transformer(self._pipeline.connection)
        loader.set_pgresult(result)
        return loader.load_rows(0, result.ntuples, tuple)


class Pipeline:
    """A queue of statements for a connection."""

    def __init__(self, connection: psycopg.Connection[Any]) -> None:
        self.connection = connection
        self._queue: list[Reply | None] = []  # None is a sync point

    def add(
        self,
        statement: str,
        values: Sequence[Any] = (),
        *,
        may_fail: bool = False,
        fails_as: psycopg.Error | None = None,
    ) -> Reply:
        """Queue one statement with `$n` parameters.

        With `may_fail`, only its reply raises its error. `fails_as` replaces any error that leaves the connection open.
        """
        reply = Reply(self, statement, values, may_fail=may_fail, fails_as=fails_as)
        self._queue.append(reply)
        return reply

    def sync(self) -> None:
        """Queue a sync point. After an error, the server skips all statements up to the next one."""
        self._queue.append(None)

    def clear(self) -> None:
        """Forget the statements that are not sent yet."""
        self._queue = []

    def send(self) -> None:
        """Send the queue, and wait for all replies. Raises the first error of a statement that must not fail."""
        queue, self._queue = [*self._queue, None], []
        try:
            try:
                self._write(queue)
            except psycopg.OperationalError:  # libpq would speak of its pipeline mode
                raise psycopg.OperationalError("the connection is lost") from None
            failure = self._read(queue)
        except BaseException:
            self.connection.close()  # its replies would be taken for those of later statements
            for reply in filter(None, queue):
                reply.outcome = reply.outcome or psycopg.OperationalError("the connection is lost")
            raise
        if failure:
            raise failure

    def _write(self, queue: Sequence[Reply | None]) -> None:
        libpq, dumper = self.connection.pgconn, Transformer(self.connection)
        libpq.enter_pipeline_mode()
        for reply in queue:
            if reply is None:
                libpq.pipeline_sync()
            elif reply.values:
                values = dumper.dump_sequence(reply.values, [PyFormat.AUTO] * len(reply.values))
                libpq.send_query_params(reply.statement.encode(), values, dumper.types, dumper.formats)
            else:
                libpq.send_query_params(reply.statement.encode(), None)

    def _read(self, queue: Sequence[Reply | None]) -> psycopg.Error | None:
        first_failure = last_error = None
        for reply in queue:
            result = self._next_result()
            if result is None:
                raise psycopg.OperationalError("the connection is lost")
            if result.status == ExecStatus.FATAL_ERROR:
                last_error = error_from_result(result, self.connection.info.encoding)
                if reply is None or last_error.diag.severity_nonlocalized != "ERROR":  # the connection has ended
                    raise last_error
                last_error = reply.fails_as or last_error
                if not reply.may_fail:
                    first_failure = first_failure or last_error
            if reply is not None:
                has_failed = result.status in (ExecStatus.FATAL_ERROR, ExecStatus.PIPELINE_ABORTED)
                reply.outcome = last_error if has_failed else result
                self._next_result()  # libpq ends the results of each statement with None
        self.connection.pgconn.exit_pipeline_mode()
        return first_failure

    def _next_result(self) -> PGresult | None:
        libpq = self.connection.pgconn
        while libpq.is_busy():
            socket = select.poll()
            socket.register(libpq.socket, select.POLLIN | select.POLLOUT if libpq.flush() else select.POLLIN)
            if libpq.is_busy():  # a flush also reads
                socket.poll()
                libpq.consume_input()
        return libpq.get_result()
