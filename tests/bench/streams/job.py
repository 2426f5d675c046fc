"""What the drivers share. Their arguments are the file of flights, the bootstrap address and the mode."""

import sys
from pathlib import Path

from msgspec import Struct

FILE, BOOTSTRAP, MODE = Path(sys.argv[1]), *sys.argv[2:]
BATCH = 1_000


class Flight(Struct):
    carrier: str
    dep_delay: int | None


def columns():
    """Keys, values and times."""
    times, keys, values = zip(
        *(line.split(maxsplit=2) for line in FILE.read_bytes().splitlines()), strict=True
    )
    return list(keys), list(values), list(map(int, times))
