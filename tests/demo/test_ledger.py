"""The ledger keeps its data and its list of accepted postings after a restart."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from fencewatch.demo import servers
from fencewatch.demo.company import ANY_KEY, LEDGER_TABLE, REGION
from fencewatch.demo.seed import make_ledger
from fencewatch.demo.world.records import Records
from tests.fixtures.processes import ROOT, wait_until

FENCE = "attribute_not_exists(seen) OR seen <= :fence"


@contextmanager
def running_ledger(records: Records) -> Iterator[Any]:
    port = servers.free_port()
    arguments = ("-m", "fencewatch.demo.world.ledger", "--port", str(port), "--record", str(records.ledger))
    process = servers.spawn([sys.executable, *arguments], log=records.folder / "ledger.log", folder=ROOT)
    client = boto3.client(
        "dynamodb",
        region_name=REGION,
        endpoint_url=f"http://127.0.0.1:{port}",
        aws_access_key_id=ANY_KEY,
        aws_secret_access_key=ANY_KEY,
        config=Config(retries={"total_max_attempts": 1}, connect_timeout=60, read_timeout=60),
    )
    try:
        wait_until(lambda: servers.port_is_taken(port), what="the ledger listened", process=process)
        yield client
    finally:
        servers.end(process, seconds=5)


def post(client: Any, *, operation: str, fence: int) -> None:
    client.put_item(
        TableName=LEDGER_TABLE,
        Item={"tenant": {"S": "acme-eu"}, "operation": {"S": operation}, "seen": {"N": str(fence)}},
        ConditionExpression=FENCE,
        ExpressionAttributeValues={":fence": {"N": str(fence)}},
    )


@pytest.mark.programs
def test_postings_and_fences_survive_a_restart(tmp_path: Path) -> None:
    records = Records(folder=tmp_path)
    with running_ledger(records) as client:
        make_ledger(client)
        post(client, operation="posting-1001", fence=5)
        with pytest.raises(ClientError, match="ConditionalCheckFailed"):
            post(client, operation="posting-1001", fence=4)
    with running_ledger(records) as client:
        make_ledger(client)  # the table exists already
        with pytest.raises(ClientError, match="ConditionalCheckFailed"):
            post(client, operation="posting-1001", fence=4)
        assert client.scan(TableName=LEDGER_TABLE)["Items"][0]["seen"] == {"N": "5"}
    assert len(records.postings.read_text().splitlines()) == 1
