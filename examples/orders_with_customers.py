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

from streamkeep.streams import App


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


app = App("order-details")
customers = app.table("shop.public.customers", key=int, value=Customer)
orders = app.table("shop.public.orders", key=int, value=Order)
orders.left_join(customers, with_customer, on=lambda order: order.customer_id).to("orders-with-customers")
