"""Somebody else's Celery application, with a task that pays back. It knows nothing of Fencewatch."""

import json
import os
import urllib.request

from celery import Celery

app = Celery("shop", broker=os.environ.get("SHOP_BROKER_URL", "redis://127.0.0.1:9"))


@app.task(name="shop.tasks.refund")
def refund(invoice_id: int) -> None:
    """Pay back at the provider, without a key, as most tasks do."""
    body = json.dumps({"invoice_id": invoice_id}).encode()
    urllib.request.urlopen(f"{os.environ['PROVIDER_URL']}/payments", body, timeout=60).close()  # noqa: S310
