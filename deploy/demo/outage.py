"""`make outage`, which takes the running demo's payment API down while payouts are sent, and then restores it.

Afterwards the dashboard's overview shows the payouts whose outcome is unknown.
"""

import os
import sys
import time

import django
import httpx

from fencewatch.demo.company import url_of
from fencewatch.demo.producer import USING, Producer
from fencewatch.workitems.db.statements import fetch_value

PAYOUTS = 70
MAX_SECONDS = 120
REQUESTS = 1_000_000  # more than the outage can have
NEEDED = ("FENCEWATCH_WORKER_", "FENCEWATCH_BROKER_", "FENCEWATCH_DEMO")
COUNT = "SELECT count(*) FROM fencewatch.work_item WHERE job_type = 'payout.send' AND state = 'unknown'"


def main() -> None:
    if "FENCEWATCH_DEMO_PAYMENTS_URL" not in os.environ:
        sys.exit("No demo runs. Start it with `make demo`, and use another terminal for this.")
    for name in [name for name in os.environ if name.startswith("FENCEWATCH_") and not name.startswith(NEEDED)]:
        del os.environ[name]  # with the dashboard's settings, this process would also need its keys
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "fencewatch.dashboard.settings")
    django.setup()
    control = f"{url_of('payments')}/control"
    httpx.post(control, json={"kind": "down", "times": REQUESTS}, timeout=5).raise_for_status()
    print(f"The payment API is down. Sending {PAYOUTS} payouts ...", flush=True)
    try:
        send(PAYOUTS)
    finally:
        httpx.delete(control, timeout=5).raise_for_status()
    print(f"{unknown()} payouts are unknown. The payment API works again: look at the overview.", flush=True)


def send(payouts: int) -> None:
    """Enqueue this many payouts during a simulated outage, and wait, up to a time limit, until they are `unknown`."""
    producer, before, until = Producer(), unknown(), time.monotonic() + MAX_SECONDS
    for _ in range(payouts):
        producer.send(producer.order(series="payout"))
    while unknown() < before + payouts and time.monotonic() < until:
        time.sleep(0.5)  # polling interval


def unknown() -> int:
    """Return the number of payouts in the state `unknown`."""
    return int(fetch_value(COUNT, using=USING))


if __name__ == "__main__":
    main()
