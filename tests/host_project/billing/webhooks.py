"""Stripe's webhook. It gets its address when the shop has jobs."""

import hmac
import json

from django.conf import settings
from django.http import HttpResponse, JsonResponse

from billing.invoices import record_refund
from billing.jobs import pay_back


def is_from_stripe(request):
    signed = dict(part.partition("=")[::2] for part in request.headers.get("Stripe-Signature", "").split(","))
    text = f"{signed.get('t')}.".encode() + request.body
    expected = hmac.new(settings.STRIPE_WEBHOOK_SECRET.encode(), text, "sha256").hexdigest()
    return hmac.compare_digest(expected, signed.get("v1", ""))


def refund_updated(request):
    if not is_from_stripe(request):
        return HttpResponse(status=400)
    refund = json.loads(request.body)["data"]["object"]
    settled = pay_back.settle(refund["status"], key=refund["metadata"]["key"], reference=refund["id"])
    record_refund(refund["charge"], refund["status"])
    return JsonResponse({"outcome": settled.outcome, "state": settled.state})
