"""The shop's tasks, which `manage.py streamkeep_worker` runs."""

from django.tasks import task

from examples.django_shop.models import Invoice, Order


@task
def bill(order_id: int) -> None:
    order = Order.objects.get(id=order_id)
    Invoice.objects.get_or_create(order=order, defaults={"cents": order.cents})  # A task may be repeated.
