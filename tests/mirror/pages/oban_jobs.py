"""Failed Oban jobs, made without a worker."""

import json

from tests.mirror.libraries.oban import ElixirOban


def discarded(queue: ElixirOban, *errors: str | None) -> str:
    """Return a job that has failed with these errors, one for each attempt. A rescued attempt has None."""
    job = queue.enqueue()
    stored = [json.dumps({"attempt": n, "error": error}) for n, error in enumerate(errors, start=1) if error]
    queue.team.superuser.execute(
        "UPDATE oban_jobs SET state = 'discarded', attempt = %s, discarded_at = timezone('UTC', now()),"
        " max_attempts = %s, errors = %s::jsonb[] WHERE id = %s",
        [len(errors), len(errors), stored, job],
    )
    return job
