"""Messaging: route orders to the topics of two services, and work through one of them as a queue.

streamctl topic create orders
streamctl topic create courier
echo '{"id": "a1", "customer": "ann", "express": true}' | streamctl produce orders
streamctl streams run examples/messaging.py --until end
python examples/messaging.py        # a worker of the courier service; start as many as you like
"""

import os

from msgspec import Struct

from streamkeep.blocking import Job, QueueConsumer, Reject
from streamkeep.serializers import JSON
from streamkeep.streams import App


class Order(Struct):
    id: str
    customer: str
    express: bool = False


app = App("order-router", errors="unreadable-orders")

# With the customer as the key, each service can handle a customer's orders in order.
orders = app.stream("orders", value=Order).key_by(lambda order: order.customer)
express, standard = orders.branch(lambda order: order.express)
express.to("courier")
standard.to("parcel-post")


def book_courier(job: Job[bytes, dict[str, str]]) -> None:
    """Returning acknowledges the order. An exception retries it, and `Reject` makes it a dead letter."""
    if not job.value or not job.value["id"]:
        raise Reject("the order has no id")
    print(f"booked a courier for order {job.value['id']}", flush=True)  # noqa: T201


if __name__ == "__main__":
    bootstrap = os.environ.get("STREAMKEEP_BOOTSTRAP", "localhost:7101")
    with QueueConsumer(bootstrap, "courier", queue="couriers", order="key", value_serializer=JSON) as queue:
        queue.run(book_courier, concurrency=8)
