"""An application as a user of 0.8.0 wrote it, which that release and today's code both run until SIGTERM."""

import sys
from inspect import signature

from streamkeep.streams import App, count, total, tumbling

app = App("shop", idle_after=None)

clicks = app.stream("clicks", key=str, value=dict)
clicks.count(name="clicks").to("click-counts")
clicks.agg(name="tips", tips=total(lambda click: click["tip"])).to("tips")
clicks.key_by(lambda click: click["user"]).count(name="users").to("user-counts")
clicks.map(lambda click: [type(click["price"]).__name__]).to("prices")
hours = clicks.window(tumbling("1h")).count(name="hours")
hours.map(lambda window: window.value).to("hours")
clicks.window(tumbling("1h")).count(name="rows").to_rows("hour-rows", key="page")
clicks.join(app.table("titles", key=str, value=str), lambda _, title: [title]).to("titled")

orders = app.table("orders", key=str, value=dict)
in_cities = orders.filter(lambda order: order["city"]).group_by(lambda order: order["city"])
in_cities.agg(name="cities", n=count(), fees=total(lambda _: None)).to("cities")
# Deleting this option is the upgrade step.
keeping_none = {"nulls": "group"} if "nulls" in signature(orders.group_by).parameters else {}
orders.group_by(lambda order: order["city"], **keeping_none).agg(name="places", n=count()).to("places")
customers = app.table("customers", key=str, value=str)
orders.join(customers, lambda _, name: [name], on=lambda order: order["customer"]).to("named")

if __name__ == "__main__":
    app.run(sys.argv[1])
