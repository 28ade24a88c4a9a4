"""The intake's Amazon SQS client, through boto3 and with boto3's credentials.

SQS redelivers a message that is not deleted within its visibility timeout.
"""

import logging
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qs, urlsplit

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from fencewatch.workitems.features.messages.configuration import Source
from fencewatch.workitems.features.messages.sources.base import Delivery, SourceUnreachable

if TYPE_CHECKING:
    from types_boto3_sqs import SQSClient

log = logging.getLogger(__name__)

MAX_AT_ONCE = 10  # SQS's limit per request
LONGEST_WAIT_SECONDS = 20
CONNECT_SECONDS, READ_SECONDS = 5.0, 30.0


def client_of(url: str) -> SQSClient:
    """Return an SQS client that never retries, so that every call has a bounded duration.

    `url` is `sqs://region`, or `sqs://host:port/region` for a compatible server; add `?tls=1` to use HTTPS with that.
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
    """A consumer of an SQS queue. A standard queue may deliver a message twice; the enqueue deduplicates it."""

    def __init__(self, source: Source) -> None:
        self._name = source.name
        with self._translate_errors():
            self._client = client_of(source.url)
            self._url = self._client.get_queue_url(QueueName=source.queue)["QueueUrl"]

    def receive(self, *, limit: int, seconds: float) -> list[Delivery]:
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
        """Delete the messages from SQS, retrying once after a server error. An undeleted message returns as a replay."""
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
        """Do nothing: SQS has no prefetch limit."""

    def keep_alive(self) -> None:
        """Do nothing: SQS redelivers a message after its visibility timeout."""

    def close(self) -> None:
        with suppress(Exception):
            self._client.close()

    def _delete(self, entries: list[Any]) -> list[Any]:
        """Delete messages, and return the failed entries. SQS responds with 200 even if all fail."""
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
