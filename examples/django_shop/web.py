"""The views, which store an order and send it to its topic once it is committed."""

from functools import partial

from django.conf import settings
from django.db import transaction
from django.http import HttpRequest, JsonResponse
from django.urls import path
from django.views.decorators.http import require_GET, require_POST

from examples.django_shop.models import Invoice, Order
from streamkeep.blocking import Producer

# Constructing a client opens nothing, so this may run in gunicorn's master, before it forks.
producer = Producer(settings.STREAMKEEP_BOOTSTRAP, delivery_timeout_ms=10_000)


def announce(order_id: int) -> None:
    producer.start()  # Only the first call in a process does anything.
    producer.send_and_wait("orders", b"%d" % order_id)


def place_order(_request: HttpRequest, cents: int) -> JsonResponse:
    with transaction.atomic():
        order = Order.objects.create(cents=cents)
        # If it were sent here, a worker could get the job before it can see the row.
        transaction.on_commit(partial(announce, order.id))
    return JsonResponse({"order": order.id}, status=202)


def list_invoices(_request: HttpRequest) -> JsonResponse:
    return JsonResponse(dict(Invoice.objects.values_list("order_id", "cents")))


urlpatterns = [
    path("orders/<int:cents>", require_POST(place_order)),
    path("invoices", require_GET(list_invoices)),
]
