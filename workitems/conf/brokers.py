"""Connections to Redis and RabbitMQ. Over TLS the certificate must be trusted, and valid for the address's host.

By default kombu checks no certificate of Redis, and no host name of RabbitMQ. Options `ssl_…` in the address take
precedence. See docs/guides/messages.md, "TLS".
"""

import ssl
from contextlib import suppress
from typing import Any

import kombu
from celery.app import amqp

_CHECKED = {"ssl_cert_reqs": ssl.CERT_REQUIRED, "ssl_check_hostname": True}


class Connection(kombu.Connection):
    """kombu's connection with these checks, for each node of an address."""

    def is_redis_cluster(self) -> bool:
        """True if the broker is a node of a Redis cluster, where Celery cannot read its queues."""
        if self.transport_cls in ("redis", "rediss"):
            from redis.exceptions import ResponseError  # only here, since it takes 8 MB in each process

            channel: Any = self.default_channel
            with suppress(ResponseError):  # the user may lack the right to ask
                return bool(channel.client.info("cluster").get("cluster_enabled"))
        return False

    def _init_params(self, **given: Any) -> None:  # type: ignore[override]  # kombu passes all by name
        if given["transport"] in ("rediss", "amqps"):
            given["ssl"] = _with_checks(given["ssl"])
        super()._init_params(**given)

    def _establish_connection(self) -> Any:
        if self.transport_cls != "amqps":
            return super()._establish_connection()
        # The driver of AMQP has other names for the options. kombu writes into them, and replaces `localhost`.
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
    """For `Celery(amqp=…)`, whatever the broker."""

    Connection = Connection


def kind_of(error: BaseException) -> str:
    """The kind of a driver's error, without its text, which may hold the address."""
    if refused_certificate(error):
        return "its certificate is not trusted, has expired, or is for another host"
    return type(error).__name__


def refused_certificate(error: BaseException | None) -> ssl.SSLCertVerificationError | None:
    """The refusal of a certificate that led to this error, if any."""
    while error is not None and not isinstance(error, ssl.SSLCertVerificationError):
        error = error.__cause__ or error.__context__
    return error


def _with_checks(chosen: object) -> dict[str, Any]:
    options = _CHECKED | (chosen if isinstance(chosen, dict) else {})
    if options["ssl_cert_reqs"] == ssl.CERT_NONE:
        options["ssl_check_hostname"] = False
    return options
