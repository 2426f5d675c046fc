"""The shop's Streams application: it counts orders, and joins each invoice with its customer."""

import os

from streamkeep.serializers.registry import RegistrySerializer
from streamkeep.streams import App
from tests.trials.drills.oracle import counted_keys
from tests.trials.drills.workers import SCHEMAS


def avro(subject):
    return RegistrySerializer(os.environ["REGISTRY"], subject, SCHEMAS[subject], register=False)


app = App("tally")
orders = app.stream("orders", value=RegistrySerializer(os.environ["REGISTRY"]))
orders.flat_map(lambda order: counted_keys(order["customer"], order["day"])).key_by(str).count().to("counts")

customers = app.table("customers", key=avro("customers-key"), value=avro("customers-value"))
invoices = app.table("invoices", key=avro("invoices-key"), value=avro("invoices-value"))
invoices.left_join(
    customers,
    lambda invoice, customer: {"invoice": invoice["id"], "name": customer and customer["name"]},
    on=lambda invoice: invoice["customer"],
).to("statements")
