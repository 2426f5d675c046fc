"""A foreign-key join: each order with its customer's current name, from two tables in PostgreSQL.

The connector of docs/guides/connect-postgres.md captures the tables, here with topic_prefix = "shop".

CREATE TABLE customers (id integer PRIMARY KEY, name text NOT NULL);
CREATE TABLE orders (id integer PRIMARY KEY, customer_id integer, total numeric NOT NULL);

streamctl connect run shop.toml
streamctl streams run examples/orders_with_customers.py
streamctl consume orders-with-customers
"""

from dataclasses import dataclass
from decimal import Decimal

from streamkeep.streams import App, Record


@dataclass
class Customer:
    name: str


@dataclass
class Order:
    id: int
    customer_id: int | None
    total: Decimal


def with_customer(order: Order, customer: Customer | None) -> dict[str, object]:
    return {"id": order.id, "total": order.total, "customer": None if customer is None else customer.name}


def operation(result: Record[int, dict[str, object] | None]) -> dict[str, str]:
    """Replace the headers of the change that caused a result: deleting a customer deletes no order."""
    return {"op": "d" if result.value is None else "u"}


app = App("order-details")
customers = app.table("shop.public.customers", key=int, value=Customer)
orders = app.table("shop.public.orders", key=int, value=Order)
details = orders.left_join(customers, with_customer, on=lambda order: order.customer_id)
details.with_headers(operation).to("orders-with-customers")
