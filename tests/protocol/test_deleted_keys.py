"""An enqueue does not bring back an operation that a program has just deleted from an adopted table."""

from typing import Any

import pytest
from django.db import OperationalError

from tests.factories.items import add_job_type, enqueue, row


def test_only_the_key_that_was_just_deleted_is_refused(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    superuser.execute("INSERT INTO adoption (most_attempts, workers, finished_at) VALUES (5, '{}', now())")
    superuser.execute("INSERT INTO deleted_key VALUES (key_hash(%s, 'deleted'))", [tenants[0]])
    with pytest.raises(OperationalError, match="deleted a moment ago"):
        enqueue(tenants[0], "deleted")
    enqueue(tenants[0], "new")
    assert row(tenants[0], "new")["state"] == "queued"
