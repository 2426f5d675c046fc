"""Stream processing: departures and their mean delay, by carrier and scheduled hour.

streamctl topic create flights
echo '{"carrier": "UA", "dep_delay": 4, "time_hour": "2013-01-01T10:00:00Z"}' | streamctl produce flights
streamctl streams run examples/stream_processing.py --until end
streamctl consume delays --exit-at-end
"""

from datetime import datetime

from msgspec import Struct

from streamkeep.streams import App, count, mean, tumbling


class Flight(Struct):
    carrier: str
    dep_delay: int | None
    time_hour: datetime


app = App("delays")
flights = app.stream("flights", value=Flight, time=lambda flight: flight.time_hour)
hours = flights.key_by(lambda flight: flight.carrier).window(tumbling("1h"), grace="2h")
hours.agg(departures=count(), minutes_late=mean(lambda flight: flight.dep_delay)).to("delays")

# A flight that is reported more than two hours after its scheduled hour has ended is kept here.
hours.late.to("too-late")
