"""Job types with limits, and the traces that claims under those limits leave."""

from typing import Any

from tests.factories.items import JOB_TYPE, add_job_type


def limit(*rules: dict[str, Any], name: str = JOB_TYPE, **more: Any) -> None:
    """Register a job type with these rules. One by argument is by `account`."""
    limits: dict[str, Any] = {"of": name, "rules": list(rules)}
    if any(rule["by"] == "argument" for rule in rules):
        limits["argument"] = {"name": "account", "paths": [["account"]], "default": None}
    add_job_type(name, limits=limits, **more)


def drain(superuser: Any, *, seconds_ago: float = 0, name: str = JOB_TYPE) -> None:
    """Record that a worker found no further item that the limits admit."""
    superuser.execute(
        "INSERT INTO limit_state (job_type, drained_at) VALUES (%s, clock_timestamp() - make_interval(secs => %s))"
        " ON CONFLICT (job_type) DO UPDATE SET drained_at = excluded.drained_at",
        [name, seconds_ago],
    )
