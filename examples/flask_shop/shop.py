"""A Flask shop whose orders are billed by a queue's worker. docs/guides/flask.md shows how to run it."""

import os
from pathlib import Path
from typing import Any

import click
from flask import Flask
from flask_sqlalchemy import SQLAlchemy
from sqlalchemy import select
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from streamkeep.blocking import Job, Producer, QueueConsumer, Reject
from streamkeep.serializers import JSON

BOOTSTRAP = os.environ.get("STREAMKEEP_BOOTSTRAP", "localhost:7101")
LIMIT_CENTS = 100_000


class Base(DeclarativeBase):
    pass


class OrderNumber(Base):
    __tablename__ = "order_numbers"
    id: Mapped[int] = mapped_column(primary_key=True)


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    cents: Mapped[int]


class Invoice(Base):
    __tablename__ = "invoices"
    order_id: Mapped[int] = mapped_column(primary_key=True)
    cents: Mapped[int]


app = Flask(__name__)
app.config["SQLALCHEMY_DATABASE_URI"] = f"sqlite:///{Path('shop.db').absolute()}"
db = SQLAlchemy(app, model_class=Base)
producer = Producer(BOOTSTRAP, value_serializer=JSON, delivery_timeout_ms=10_000)
producer.start()


@app.post("/orders/<int:cents>")
def place_order(cents: int) -> tuple[dict[str, int], int]:
    db.session.add(number := OrderNumber())
    db.session.commit()
    producer.send_and_wait("shop-orders", {"id": number.id, "cents": cents})  # This places the order.
    return {"order": number.id}, 202


@app.get("/invoices")
def list_invoices() -> dict[str, int]:
    return {str(each.order_id): each.cents for each in db.session.scalars(select(Invoice))}


def bill(job: Job[bytes, Any]) -> None:
    assert job.value is not None, "the view sends no tombstones"
    order = db.session.merge(Order(**job.value))  # A job may be repeated.
    db.session.commit()
    db.session.merge(Invoice(order_id=order.id, cents=order.cents))
    if order.cents > LIMIT_CENTS:
        raise Reject("the card was declined")  # The end of the job's context discards the invoice.
    db.session.commit()


@app.cli.command("create-tables")
def create_tables() -> None:
    """Create the database."""
    db.create_all()


@app.cli.command("bill")
@click.option("--until-empty", is_flag=True)
def run_worker(*, until_empty: bool) -> None:
    """Store each order, and write its invoice."""
    with QueueConsumer(BOOTSTRAP, "shop-orders", queue="shop-billing", value_serializer=JSON) as queue:
        queue.run(bill, concurrency=4, until="empty" if until_empty else None)
