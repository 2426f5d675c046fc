"""The demo's sample data: flight departures as JSON records, and their totals by carrier (airline).

This module performs no I/O.
"""

from __future__ import annotations

import csv
import gzip
import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from importlib import resources
from typing import NamedTuple

DATA_FILE = "flights-2013-01.csv.gz"
NOT_AVAILABLE = "NA"
_TEXTS = frozenset({"carrier", "tailnum", "origin", "dest", "time_hour"})


class Departures(NamedTuple):
    """The records to send, in order of departure: the key is the carrier, the value the row as JSON."""

    keys: list[bytes]
    values: list[bytes]


def load_departures() -> Departures:
    """Load the departures of January 2013 from the package's data."""
    packed = (resources.files("streamctl") / "data" / DATA_FILE).read_bytes()
    rows = list(csv.DictReader(gzip.decompress(packed).decode().splitlines()))
    return Departures([row["carrier"].encode() for row in rows], [as_json(row) for row in rows])


def as_json(row: dict[str, str]) -> bytes:
    """Encode one departure, with numeric fields as numbers and missing values as null."""
    typed = {name: _typed(name, text) for name, text in row.items()}
    return json.dumps(typed, separators=(",", ":")).encode()


def _typed(name: str, text: str) -> str | int | None:
    if text == NOT_AVAILABLE:
        return None
    return text if name in _TEXTS else int(text)


@dataclass(slots=True)
class CarrierTally:
    """The totals of one carrier's departures.

    `delayed` counts the flights with a known delay, even a zero or negative one, and so excludes cancelled
    flights.
    """

    departures: int = 0
    delayed: int = 0
    delay_minutes: int = 0

    @property
    def mean_delay_minutes(self) -> float | None:
        """Mean departure delay in minutes, early departures negative; None if all were cancelled."""
        return self.delay_minutes / self.delayed if self.delayed else None


@dataclass(slots=True)
class Tally:
    """Totals by carrier. Two tallies of the same records are equal, regardless of order."""

    carriers: dict[str, CarrierTally] = field(default_factory=dict)

    @property
    def departures(self) -> int:
        return sum(carrier.departures for carrier in self.carriers.values())

    def add(self, values: Iterable[bytes | None]) -> None:
        """Add departures, encoded as JSON by `as_json`, to the totals. Raises ValueError for other values."""
        for value in values:
            if value is None:
                raise ValueError("a flight record in the demo topic has a null value")
            departure = json.loads(value)
            carrier = self.carriers.setdefault(departure["carrier"], CarrierTally())
            carrier.departures += 1
            if departure["dep_delay"] is not None:
                carrier.delayed += 1
                carrier.delay_minutes += departure["dep_delay"]

    def rows(self) -> Sequence[tuple[str, CarrierTally]]:
        """Return the carriers, busiest first."""
        return sorted(self.carriers.items(), key=lambda item: (-item[1].departures, item[0]))
