"""Messaging: route orders to the queues of two services, and set aside those that cannot be read.

streamctl topic create orders
echo '{"id": "a1", "customer": "ann", "express": true}' | streamctl produce orders
streamctl streams run examples/messaging.py --until end
streamctl consume courier --exit-at-end
"""

from msgspec import Struct

from streamkeep.streams import App


class Order(Struct):
    id: str
    customer: str
    express: bool = False


app = App("order-router", errors="unreadable-orders")

# With the customer as the key, one consumer of each service gets all of a customer's orders.
orders = app.stream("orders", value=Order).key_by(lambda order: order.customer)
express, standard = orders.branch(lambda order: order.express)
express.to("courier")
standard.to("parcel-post")
