"""Redis and RabbitMQ connections that verify the TLS certificate and the host name.

By default kombu verifies no Redis certificate and no RabbitMQ host name. `ssl_…` options in the URL take precedence.
See docs/guides/messages.md, "TLS".
"""

import ssl
from contextlib import suppress
from typing import Any

import kombu
from celery.app import amqp

_CHECKED = {"ssl_cert_reqs": ssl.CERT_REQUIRED, "ssl_check_hostname": True}


class Connection(kombu.Connection):
    """A kombu connection that verifies TLS for every node in the broker URL."""

    def is_redis_cluster(self) -> bool:
        """Return whether the broker is a Redis Cluster node, from which Celery cannot read its queues."""
        if self.transport_cls in ("redis", "rediss"):
            from redis.exceptions import ResponseError  # imported late: it costs 8 MB per process

            channel: Any = self.default_channel
            with suppress(ResponseError):  # the Redis user may not be allowed to run INFO
                return bool(channel.client.info("cluster").get("cluster_enabled"))
        return False

    def _init_params(self, **given: Any) -> None:  # type: ignore[override]  # kombu passes all by name
        if given["transport"] in ("rediss", "amqps"):
            given["ssl"] = _with_checks(given["ssl"])
        super()._init_params(**given)

    def _establish_connection(self) -> Any:
        if self.transport_cls != "amqps":
            return super()._establish_connection()
        # The AMQP driver names the options differently. kombu mutates them, and replaces the host `localhost`.
        options: Any = self.ssl
        host = self.hostname
        renamed = {name.removeprefix("ssl_"): value for name, value in options.items()}
        if renamed.pop("check_hostname"):
            renamed["server_hostname"] = host
        self.ssl = renamed
        try:
            return super()._establish_connection()
        finally:
            self.ssl, self.hostname = options, host


class AMQP(amqp.AMQP):
    """The class for `Celery(amqp=…)` that makes Celery use the verifying `Connection`, with any broker."""

    Connection = Connection


def kind_of(error: BaseException) -> str:
    """Describe a broker error without its message, which may contain the URL and its password."""
    if refused_certificate(error):
        return "its certificate is not trusted, has expired, or is for another host"
    return type(error).__name__


def refused_certificate(error: BaseException | None) -> ssl.SSLCertVerificationError | None:
    """Return the certificate verification error in this exception's chain of causes, or None."""
    while error is not None and not isinstance(error, ssl.SSLCertVerificationError):
        error = error.__cause__ or error.__context__
    return error


def _with_checks(chosen: object) -> dict[str, Any]:
    options = _CHECKED | (chosen if isinstance(chosen, dict) else {})
    if options["ssl_cert_reqs"] == ssl.CERT_NONE:
        options["ssl_check_hostname"] = False
    return options
