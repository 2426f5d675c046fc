"""Stream processing: each carrier's departures and delays, from a table of flights whose rows change.

streamctl topic create flights --set cleanup_policy=compact
echo '{"carrier": "UA", "dep_delay": 4}' | streamctl produce flights --key '{"id":1}'
streamctl streams run examples/stream_processing.py --until end
streamctl consume delays --exit-at-end
"""

from msgspec import Struct

from streamkeep.streams import App, count, mean, total


class FlightKey(Struct, frozen=True):
    id: int


class Flight(Struct):
    carrier: str
    dep_delay: int | None


app = App("delays")
flights = app.table("flights", key=FlightKey, value=Flight)

# A flight that is corrected, deleted or given to another carrier leaves the totals that it was part of.
flights.group_by(lambda flight: flight.carrier).agg(
    departures=count(),
    total_minutes_late=total(lambda flight: flight.dep_delay),
    minutes_late=mean(lambda flight: flight.dep_delay),
).to("delays")

flights.filter(lambda flight: (flight.dep_delay or 0) > 120).to("too-late")
