"""The check of `fencewatch doctor` that workers leave connections for other programs."""

from fencewatch.workitems.conf import options
from fencewatch.workitems.features.readiness.doctor.findings import Finding, Findings, ask
from fencewatch.workitems.maintenance.worker_process import connections_of_leader, connections_of_worker

MAX_SHARE = 0.75  # of the server's connections

_COUNTS = """
SELECT current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
       - current_setting('reserved_connections')::int,
       ARRAY(SELECT slots FROM fencewatch.worker_presence
              WHERE slots > 0 AND seen_at > clock_timestamp() - interval '20 seconds')
"""


def connection_budget() -> Findings:
    """Compare the connections that the running workers may open, if they have this machine's settings, with the limit."""
    allowed, workers = ask(_COUNTS)
    each = [connections_of_worker(min(slots, options.WORKER_CONNECTIONS)) for slots in workers]
    needed = sum(each or [connections_of_worker(min(options.WORKER_CONCURRENCY, options.WORKER_CONNECTIONS))])
    needed += connections_of_leader()
    says = f"{f'{len(each)} workers' if len(each) > 1 else 'one worker'} may open {needed} of the server's {allowed}"
    if needed <= allowed * MAX_SHARE:
        yield Finding("ok", says)
    else:
        yield Finding(
            "note",
            f"{says}, so under load other programs may be refused. Lower FENCEWATCH_WORKER_CONNECTIONS, run fewer"
            " workers, or raise max_connections.",
        )
