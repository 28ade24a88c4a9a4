"""The view, which enqueues one job."""

import time
from importlib import import_module

from django.conf import settings
from django.http import HttpRequest, JsonResponse
from django.urls import path
from django.views.decorators.csrf import csrf_exempt

from tests.benchmarks.shop.models import INVOICES

MODULES = {"fencewatch": "jobs", "procrastinate": "procrastinate_tasks", "django-tasks-db": "django_tasks"}
queue = import_module(f"tests.benchmarks.shop.{MODULES[settings.QUEUE]}")


def place_order(number: int) -> None:
    queue.enqueue(f"order-{number}", invoice_id=1 + number % INVOICES, since=time.monotonic())


@csrf_exempt
def order(request: HttpRequest, number: int) -> JsonResponse:
    place_order(number)
    return JsonResponse({"order": number})


urlpatterns = [path("orders/<int:number>/", order)]
