"""The management command that runs the worker."""

from argparse import ArgumentParser
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import django
from django.conf import settings
from django.core.management.base import BaseCommand
from django.db import close_old_connections

from examples.django_shop.models import Invoice, Order
from streamkeep.blocking import Job, QueueConsumer


def bill(job: Job) -> None:
    order = Order.objects.get(id=int(job.value or b""))
    Invoice.objects.get_or_create(order=order, defaults={"cents": order.cents})  # A job may be repeated.


@contextmanager
def like_a_request(_job: Job) -> Iterator[None]:
    """Discard connections that are broken or too old, as Django does around each request."""
    close_old_connections()
    try:
        yield
    finally:
        close_old_connections()


class Command(BaseCommand):
    help = "Write an invoice for each order."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--until-empty", action="store_const", const="empty", dest="until")

    def handle(self, *_: object, **options: Any) -> None:
        with QueueConsumer(settings.STREAMKEEP_BOOTSTRAP, "orders", queue="billing") as queue:
            queue.run(
                bill, processes=2, initializer=django.setup, around=like_a_request, until=options["until"]
            )
