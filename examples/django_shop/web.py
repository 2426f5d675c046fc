"""The views, which store an order and enqueue its task in one transaction."""

from django.db import transaction
from django.http import HttpRequest, JsonResponse
from django.urls import path
from django.views.decorators.http import require_GET, require_POST

from examples.django_shop.models import Invoice, Order
from examples.django_shop.tasks import bill


def place_order(_request: HttpRequest, cents: int) -> JsonResponse:
    with transaction.atomic():
        order = Order.objects.create(cents=cents)
        bill.enqueue(order.id)
    return JsonResponse({"order": order.id}, status=202)


def list_invoices(_request: HttpRequest) -> JsonResponse:
    return JsonResponse(dict(Invoice.objects.values_list("order_id", "cents")))


urlpatterns = [
    path("orders/<int:cents>", require_POST(place_order)),
    path("invoices", require_GET(list_invoices)),
]
