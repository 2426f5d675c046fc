"""A stateful Quix Streams application that sums orders by customer.

Usage: quix_app.py BOOTSTRAP STATE COUNT GUARANTEE
"""

import sys

from quixstreams import Application


def add(order, state):
    state.set("total", state.get("total", 0) + order["amount"])
    return {"total": state.get("total")}


bootstrap, state_dir, count, guarantee = sys.argv[1:]
app = Application(
    bootstrap,
    consumer_group="totals",
    auto_offset_reset="earliest",
    state_dir=state_dir,
    processing_guarantee=guarantee,
)
app.dataframe(app.topic("orders")).apply(add, stateful=True).to_topic(app.topic("totals"))
app.run(count=int(count))
