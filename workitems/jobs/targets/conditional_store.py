"""Target B, a conditional store: DynamoDB rejects a write if it has seen a higher fencing token.

Each region of a global table checks the condition against its own copy, so all workers and reconcilers must use one
region.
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
# The key has no record, or one of this operation. Fences of different items are not comparable, and a record without
# these attributes was written by another program, perhaps an older worker for this same operation.
_OURS_AND_NO_HIGHER_FENCE = "attribute_not_exists(#key) OR (#operation = :operation AND #seen <= :fence)"
# If an operator's verdict cleared this claim, or a reconciler raised no fence, an earlier write may still arrive first.
_AND_NOTHING_WRITTEN = f"({_OURS_AND_NO_HIGHER_FENCE}) AND attribute_not_exists(#acted)"
# Error codes that mean a permanent refusal with nothing written. Throttling, access and load errors are not among them.
FINAL = frozenset({"ValidationException"})

# A key in DynamoDB's format: {"pk": {"S": "..."}}. Each operation needs its own record, so include tenant and
# operation. The record holds the fence: if a TTL or clean-up removes it while a write is in flight, that write is no
# longer fenced.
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
    """Create a DynamoDB client that never retries, because a silent retry could be an unrecorded second effect.

    Without keys, boto3 uses its default credentials. Timeouts are in seconds.
    """
    return boto3.session.Session().client(  # the default session is not thread-safe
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
    """Call `begin`, then write `item` to DynamoDB, unless the record at `key` has a higher fence or is already written.

    Of two concurrent writes for one operation, the store accepts one. `final` lists the error codes that mean a
    permanent refusal with nothing written.

    Raises: OwnershipLost if the store has seen a higher fence. Terminal(`refused_<code>`) for a code in `final`.
    InDoubt for any other error, an existing effect, or a record that another operation or program wrote. BadHandler,
    before `begin`, if the client may retry.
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
    """Raise the fence on a DynamoDB record, to block stale writes. Return the record if the job wrote it, else None.

    A single update raises the fence and returns the record, so the result cannot be a stale read.

    Raises: OwnershipLost if the store has seen a higher fence. InDoubt if another operation or program wrote the
    record. BadHandler if the client may retry.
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
    """Return a reconciler that raises the fence on the operation's DynamoDB record and then reads it.

    Its verdict is "happened", with `outcome_code`, if the record holds an effect. Otherwise it is "did not happen", and
    no write with a lower fence can succeed any more. On an error it is "cannot tell".

    See docs/start/concepts.md, "Fence the target before the lookup".
    """

    def close_then_look(work: Work) -> Answer:
        found = raise_fence(work, client=client, table=table, key=key(work))
        if found is None:
            return did_not_happen(asked="by record", raised_to=work.fence)
        return happened(outcome_code, asked="by record", written_under=int(found[ACTED]["N"]))

    return close_then_look


def _refuse_retries(client: "DynamoDBClient") -> None:
    """Raise BadHandler if a DynamoDB client may retry requests, as boto3 does by default.

    The check covers AWS_MAX_ATTEMPTS and a profile's max_attempts, but not custom handlers of `needs-retry` events.
    """
    retries: Mapping[str, object] = getattr(client.meta.config, "retries", None) or {}
    if retries.get("total_max_attempts") != 1:
        raise BadHandler(
            "a client that may send again by itself; make it by dynamodb(), or with"
            ' Config(retries={"total_max_attempts": 1}).'
        )


@contextmanager
def _refusal_named(work: Work, *, final: Collection[str] = ()) -> Iterator[None]:
    """Translate a DynamoDB error into OwnershipLost (a higher fence), Terminal (a code in `final`) or InDoubt."""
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
