"""Type B, conditional store: DynamoDB refuses a write if it has seen a higher fence.

The write itself holds the condition. Each region of a global table checks it against its own copy, so all workers and
reconcilers must use the same region.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, cast

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

from fencewatch.workitems.errors import OwnershipLost, Terminal
from fencewatch.workitems.jobs.reconcile import Answer, Reconciler, did_not_happen, happened
from fencewatch.workitems.jobs.work import BadHandler, InDoubt, Work

if TYPE_CHECKING:
    from types_boto3_dynamodb import DynamoDBClient

SEEN = "fencewatch_seen_fence"  # the highest fence that the store has seen, with or without an effect
ACTED = "fencewatch_effect_fence"  # the fence of the write that had the effect; missing: no effect
OPERATION = "fencewatch_operation"  # the operation to which the record belongs
# There is no record at the key, or one of this operation. Fences of two items cannot be compared, and a record without
# these marks was written by another program, perhaps an older worker for this very operation.
_OURS_AND_NO_HIGHER_FENCE = "attribute_not_exists(#key) OR (#operation = :operation AND #seen <= :fence)"
# If a person's verdict cleared this claim, or a reconciler closed nothing, an earlier write may still arrive before
# this one.
_AND_NOTHING_WRITTEN = f"({_OURS_AND_NO_HIGHER_FENCE}) AND attribute_not_exists(#acted)"
# Answers which mean that the request was refused, nothing was written, and the same request will always be refused.
# Answers about throttling, access and load do not mean that.
FINAL = frozenset({"ValidationException"})

# A key as DynamoDB writes it: {"pk": {"S": "..."}}. Each operation has a record of its own, so tenant and operation
# belong in the key. The record holds fence and effect: if something removes it (a TTL, a clean-up) while a write may be
# under way, the door is open again.
type Key = Mapping[str, Any]


def dynamodb(
    *,
    region: str,
    endpoint: str | None = None,
    access_key: str | None = None,
    secret_key: str | None = None,
    connect_timeout: float = 3.0,
    read_timeout: float = 10.0,
) -> "DynamoDBClient":
    """A client that sends each request once: a silent retry would be a second effect without a stamp.

    Without keys, boto3 looks for credentials in its usual places. Timeouts are in seconds.
    """
    return boto3.session.Session().client(  # its own session: the default one is not safe between threads
        "dynamodb",
        region_name=region,
        endpoint_url=endpoint,
        aws_access_key_id=access_key,
        aws_secret_access_key=secret_key,
        config=Config(
            retries={"total_max_attempts": 1, "mode": "standard"},
            connect_timeout=connect_timeout,
            read_timeout=read_timeout,
        ),
    )


def conditional_put(
    work: Work,
    *,
    client: "DynamoDBClient",
    table: str,
    key: Key,
    item: Mapping[str, Any],
    final: Collection[str] = FINAL,
) -> None:
    """Stamp `begin`, then write the item if the store has seen no higher fence at its key, and no effect.

    The record of an operation is written once: if two writes are under way, the store takes one of them. `final` holds
    error codes of the store that mean that the request was refused for good and nothing was written.
    Raises: OwnershipLost if the store has seen a higher fence, so that a newer claim acts. Terminal(`refused_<code>`)
    for a final answer. InDoubt for any other answer or none, if an effect exists already, and if the record belongs to
    another operation or has none of our marks. BadHandler, before `begin`, for a client that may repeat requests.
    """
    _refuse_retries(client)
    fence, operation = {"N": str(work.fence)}, {"S": work.identity_key}
    with work.effect(), _refusal_named(work, final=final):
        client.put_item(
            TableName=table,
            Item={**item, **key, SEEN: fence, ACTED: fence, OPERATION: operation},
            ConditionExpression=_AND_NOTHING_WRITTEN,
            ExpressionAttributeNames={"#key": next(iter(key)), "#seen": SEEN, "#acted": ACTED, "#operation": OPERATION},
            ExpressionAttributeValues={":fence": fence, ":operation": operation},
            ReturnValuesOnConditionCheckFailure="ALL_OLD",
        )


def raise_fence(work: Work, *, client: "DynamoDBClient", table: str, key: Key) -> Mapping[str, Any] | None:
    """Close the door to writes with lower fences, then look. Returns the item if there is an effect, else None.

    One update does both, and DynamoDB returns the item after it. So no later read could give an older answer.
    Raises: OwnershipLost if the store has seen a higher fence. InDoubt if the record belongs to another operation or
    has none of our marks. BadHandler for a client that may repeat requests.
    """
    _refuse_retries(client)
    fence, operation = {"N": str(work.fence)}, {"S": work.identity_key}
    with _refusal_named(work):
        answer = client.update_item(
            TableName=table,
            Key=dict(key),
            UpdateExpression="SET #seen = :fence, #operation = :operation",
            ConditionExpression=_OURS_AND_NO_HIGHER_FENCE,
            ExpressionAttributeNames={"#key": next(iter(key)), "#seen": SEEN, "#operation": OPERATION},
            ExpressionAttributeValues={":fence": fence, ":operation": operation},
            ReturnValues="ALL_NEW",
            ReturnValuesOnConditionCheckFailure="ALL_OLD",
        )
    item = answer["Attributes"]
    return item if ACTED in item else None


def fence_then_look(
    *, client: "DynamoDBClient", table: str, key: Callable[[Work], Key], outcome_code: str
) -> Reconciler:
    """A reconciler for this store: it raises the fence at the operation's record and reads what is there.

    If there is an effect, it happened, with `outcome_code`. If there is none, it did not happen, and no write with a
    lower fence can arrive any more. Without a clear answer, it cannot tell.
    See docs/start/concepts.md, "Fence the target before the lookup".
    """

    def close_then_look(work: Work) -> Answer:
        found = raise_fence(work, client=client, table=table, key=key(work))
        if found is None:
            return did_not_happen(asked="by record", raised_to=work.fence)
        return happened(outcome_code, asked="by record", written_under=int(found[ACTED]["N"]))

    return close_then_look


def _refuse_retries(client: "DynamoDBClient") -> None:
    """Refuse a client that may repeat a request, as boto3 does by default.

    The setting that is checked also includes AWS_MAX_ATTEMPTS and a profile's max_attempts. It does not show handlers
    that somebody registered for the client's `needs-retry` events.
    """
    retries: Mapping[str, object] = getattr(client.meta.config, "retries", None) or {}
    if retries.get("total_max_attempts") != 1:
        raise BadHandler(
            "a client that may send again by itself; make it by dynamodb(), or with"
            ' Config(retries={"total_max_attempts": 1}).'
        )


@contextmanager
def _refusal_named(work: Work, *, final: Collection[str] = ()) -> Iterator[None]:
    """Turn a refusal into its meaning: lost ownership for a higher fence, a final answer, or doubt."""
    try:
        yield
    except ClientError as error:
        code = error.response.get("Error", {}).get("Code", "")
        if code == "ConditionalCheckFailedException":
            raise _condition_failed(work, cast("Mapping[str, Any]", error.response.get("Item") or {})) from None
        if code in final and error.response["ResponseMetadata"]["HTTPStatusCode"] in range(400, 500):
            raise Terminal(f"refused_{code}") from None
        raise InDoubt(code or "ClientError") from error


def _condition_failed(work: Work, record: Mapping[str, Any]) -> InDoubt | OwnershipLost:
    if OPERATION not in record:
        return InDoubt("record_without_marks")
    if record[OPERATION].get("S") != work.identity_key:
        return InDoubt("record_of_another_operation")
    if int(record[SEEN]["N"]) <= work.fence:
        return InDoubt("already_written")
    return OwnershipLost("The store has seen a higher fence: a newer claim exists; stop.")
