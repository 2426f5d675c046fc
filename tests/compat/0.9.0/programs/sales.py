"""A streams application with a repartition and a table."""

from streamkeep.streams import App

app = App("sales")
items = app.stream("orders", value=dict).key_by(lambda order: order["item"])
items.count().to("sold")
