"""Finds the orphaned job types of the Django project in the current directory, for `fencewatch doctor`.

The project has its own settings, so this module runs in a subprocess and prints them as JSON.
"""

import json
import subprocess
import sys
from dataclasses import asdict
from typing import Any

from django.core.exceptions import ImproperlyConfigured


def read(settings: str, shard: str) -> list[dict[str, Any]]:
    """Return the fields of each `Orphan` on a shard, by the code of the project `settings`.

    Raises: ImproperlyConfigured if the project or its jobs cannot be loaded.
    """
    asked = subprocess.run(
        [sys.executable, "-m", __name__, settings, shard], capture_output=True, text=True, check=False, timeout=120
    )
    if asked.returncode:
        why = (asked.stderr.strip() or "it exited without an error message").splitlines()[-1]
        raise ImproperlyConfigured(f"the jobs of {settings} cannot be read: {why}")
    return list(json.loads(asked.stdout.splitlines()[-1]))


def main(settings: str, shard: str) -> None:
    """Load the project, and print its orphaned job types on a shard."""
    from fencewatch.workitems.features.project import host

    host.join(settings)

    from fencewatch.workitems.features.cluster.shards import on_shard
    from fencewatch.workitems.jobs.registration import orphans, registry

    known = registry.load(host.job_modules())
    with on_shard(shard):
        found = orphans.orphans(known, using="owner")
    sys.stdout.write(f"\n{json.dumps([asdict(orphan) for orphan in found])}\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
