"""The view, which enqueues one job."""

from importlib import import_module

from django.conf import settings
from django.http import HttpRequest, JsonResponse
from django.urls import path
from django.views.decorators.csrf import csrf_exempt

from tests.benchmarks.shop.models import INVOICES

MODULES = {"fencewatch": "jobs", "procrastinate": "procrastinate_tasks"}
queue = import_module(f"tests.benchmarks.shop.{MODULES[settings.QUEUE]}")


@csrf_exempt
def order(request: HttpRequest, number: int) -> JsonResponse:
    queue.enqueue(number, invoice_id=1 + number % INVOICES)
    return JsonResponse({"order": number})


urlpatterns = [path("orders/<int:number>/", order)]
