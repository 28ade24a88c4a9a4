"""A source in Amazon SQS, through boto3.

SQS delivers a message again if it is not deleted within the visibility timeout. The address is `sqs://region`, or
`sqs://host:port/region` for another server with the same protocol. boto3 finds the credentials.
"""

import logging
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qs, urlsplit

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from fencewatch.workitems.messages.configuration import Source
from fencewatch.workitems.messages.sources.base import Delivery, SourceUnreachable

if TYPE_CHECKING:
    from types_boto3_sqs import SQSClient

log = logging.getLogger(__name__)

MAX_AT_ONCE = 10  # the limit of SQS for one request
LONGEST_WAIT_SECONDS = 20
CONNECT_SECONDS, READ_SECONDS = 5.0, 30.0


def client_of(url: str) -> "SQSClient":
    """A client that sends each request only once, so that no call waits without an end.

    `sqs://region`, or `sqs://host:port/region` for another server, which `?tls=1` calls over https.
    """
    parts = urlsplit(url)
    elsewhere = bool(parts.path.strip("/"))
    scheme = "https" if parse_qs(parts.query).get("tls") == ["1"] else "http"
    return boto3.session.Session().client(
        "sqs",
        region_name=parts.path.strip("/") if elsewhere else parts.netloc,
        endpoint_url=f"{scheme}://{parts.netloc}" if elsewhere else None,
        config=Config(
            retries={"total_max_attempts": 1, "mode": "standard"},
            connect_timeout=CONNECT_SECONDS,
            read_timeout=READ_SECONDS,
        ),
    )


class SQSQueue:
    """A queue of SQS, found by name. A standard queue may deliver a message twice; the second delivery is a replay."""

    def __init__(self, source: Source) -> None:
        self._name = source.name
        with self._translate_errors():
            self._client = client_of(source.url)
            self._url = self._client.get_queue_url(QueueName=source.queue)["QueueUrl"]

    def receive(self, *, limit: int, seconds: float) -> list[Delivery]:
        """See Queue."""
        with self._translate_errors():
            answer = self._client.receive_message(
                QueueUrl=self._url,
                MaxNumberOfMessages=min(limit, MAX_AT_ONCE),
                WaitTimeSeconds=min(max(round(seconds), 1), LONGEST_WAIT_SECONDS),
                MessageSystemAttributeNames=["ApproximateReceiveCount"],
                MessageAttributeNames=["traceparent"],
            )
        return [
            Delivery(
                body=message["Body"].encode("utf-8", errors="surrogatepass"),
                redelivered=int(message.get("Attributes", {}).get("ApproximateReceiveCount", "1")) > 1,
                traceparent=_traceparent(message),
                handle=message["ReceiptHandle"],
            )
            for message in answer.get("Messages", [])
        ]

    def acknowledge(self, deliveries: Sequence[Delivery]) -> None:
        """See Queue. A delete that fails by a fault of SQS is tried once more.

        A message that is not deleted is delivered again, and that is a replay.
        """
        for start in range(0, len(deliveries), MAX_AT_ONCE):
            entries: list[Any] = [
                {"Id": str(place), "ReceiptHandle": delivery.handle}
                for place, delivery in enumerate(deliveries[start : start + MAX_AT_ONCE])
            ]
            failed = self._delete(entries)
            if again := [entries[int(failure["Id"])] for failure in failed if not failure["SenderFault"]]:
                failed = [failure for failure in failed if failure["SenderFault"]] + self._delete(again)
            if failed:
                codes = ", ".join(sorted({failure["Code"] for failure in failed}))
                log.warning(
                    "%d messages of %s are stored, but SQS did not delete them (%s); they will come again as replays",
                    *(len(failed), self._name, codes),
                )

    def make_room(self, *, held: int) -> None:
        """Nothing to do: each `receive` asks for more."""

    def keep_alive(self) -> None:
        """Nothing to do: SQS delivers a message again when it is held for too long."""

    def close(self) -> None:
        """See Queue."""
        with suppress(Exception):
            self._client.close()

    def _delete(self, entries: list[Any]) -> list[Any]:
        """Delete messages, and return the failures. SQS answers 200 even if all fail."""
        with self._translate_errors():
            return self._client.delete_message_batch(QueueUrl=self._url, Entries=entries).get("Failed", [])

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except ClientError as error:
            raise SourceUnreachable(f"SQS: {error.response.get('Error', {}).get('Code', 'ClientError')}") from None
        except BotoCoreError as error:
            raise SourceUnreachable(f"SQS: {type(error).__name__}") from None


def _traceparent(message: Any) -> object:
    return message.get("MessageAttributes", {}).get("traceparent", {}).get("StringValue")
