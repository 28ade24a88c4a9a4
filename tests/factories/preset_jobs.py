"""A job for each preset that makes the call in its payload. It uses only names that data format 3 has, too."""

import os

from fencewatch import job
from fencewatch.providers import Adyen, PayPal, Stripe

URL = os.environ["PROVIDER_URL"]
assert URL.startswith("http://127.0.0.1:")


def call(work, request, options):
    method, path = request.split()
    work.post(path, method=method, **options)
    return "ran_to_the_end"


def job_at(name, api):
    return job(api=api, name=f"presets.{name}", owner="billing", backoff=1)(call)


JOBS = {
    "stripe": job_at("stripe", Stripe("sk_test", base_url=URL)),
    "paypal": job_at("paypal", PayPal("shop", "secret", base_url=URL)),
    "adyen": job_at("adyen", Adyen("key", base_url=f"{URL}/v72")),
}
