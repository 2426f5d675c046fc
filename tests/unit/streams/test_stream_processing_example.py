"""examples/stream_processing.py."""

from examples.stream_processing import Flight, FlightKey, app


def test_totals_follow_flights_that_change_move_and_disappear():
    rows = [(1, Flight("UA", 300)), (2, Flight("UA", None)), (3, Flight("AA", 200)), (4, Flight("DL", 1))]
    changes = [(1, Flight("UA", 4)), (3, Flight("UA", 200)), (4, None)]
    with app.test() as test:
        for number, flight in rows + changes:
            test.send("flights", flight, key=FlightKey(number))
        totals = {"departures": 3, "total_minutes_late": 204, "minutes_late": 102.0}
        assert dict(test.read("delays")) == {"UA": totals, "AA": None, "DL": None}
        late = {str(key): flight for key, flight in test.read("too-late")}
        assert len(list(filter(None, late.values()))) == 1
