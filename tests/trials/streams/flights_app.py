"""The application that `make streams-flights` runs. PACED=1 gives each partition its own slow pace."""

import os
import time

from msgspec import Struct

from streamkeep.streams import App, count, mean, tumbling


class Flight(Struct):
    id: int
    partition: int
    carrier: str
    month: int
    dep_delay: int | None


def pace(batch):
    if os.environ["PACED"] == "1":
        time.sleep(len(batch) * (1 + batch[0].partition) * 60e-6)
    return batch


name = os.environ["APP"]
app = App(name)
delays = {"departures": count(), "delay": mean(lambda flight: flight.dep_delay)}
flights = app.stream("flights", value=Flight).map_batches(pace, value=Flight)
flights.key_by(lambda flight: (flight.carrier, flight.month), key=tuple[str, int]).agg(**delays).to(
    f"{name}-months"
)
hours = flights.key_by(lambda flight: flight.carrier).window(tumbling("1h"), grace="1h")
hours.agg(**delays).to(f"{name}-hours")
hours.late.map(lambda flight: flight.id).to(f"{name}-late")
