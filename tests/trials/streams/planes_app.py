"""The application that `make trial NAME=streams-foreign-keys` runs."""

from msgspec import Struct

from streamkeep.streams import App


class Flight(Struct):
    tailnum: str | None
    distance: int


class Plane(Struct):
    seats: int


def describe(flight, plane):
    return [flight.tailnum, flight.distance, plane and plane.seats]


app = App("planes-flown")
flights = app.table("flights", key=int, value=Flight)
planes = app.table("planes", key=str, value=Plane)
flights.join(planes, describe, on=lambda flight: flight.tailnum).to("inner")
flights.left_join(planes, describe, on=lambda flight: flight.tailnum).to("left")
