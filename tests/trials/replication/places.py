"""What a consumer group may not do while its members come and go, seen by its members. Pure.

Events have to be told in the order in which they happened: all members run on one clock.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from tests.trials.replication.judge import Reading


@dataclass(slots=True)
class _Place:
    """The group's in one partition."""

    reader: Reading | None = None
    """Of whoever was handed something last."""
    read_to: int = 0
    committed: int = 0
    """As far as anybody was told that it is safe."""
    former: set[int] = field(default_factory=set)


class Places:
    """See the module. A `Reading` is one member's of one partition, from its assignment until it is lost."""

    def __init__(self, partitions: int) -> None:
        self.findings: list[str] = []
        self.read_again = 0
        """Records that the group was handed more than once."""
        self._places = [_Place() for _ in range(partitions)]

    @property
    def read_to(self) -> Sequence[int]:
        """Behind the last record that the group was handed, by partition."""
        return [each.read_to for each in self._places]

    def read(self, reading: Reading, offsets: Sequence[int]) -> None:
        """A member was handed these records."""
        place, what = self._places[reading.partition], f"{reading.who} was handed {offsets[0]}"
        if id(reading) in place.former:
            assert place.reader is not None, "it has had a successor"
            self._find(reading, f"{what} after {place.reader.who} had begun to read there")
            return
        if reading is not place.reader:
            if offsets[0] < place.committed:
                self._find(reading, f"{what} first; {place.committed} was committed")
            if place.reader is not None:
                place.former.add(id(place.reader))
            place.reader = reading
        if offsets[0] > place.read_to:
            self._find(reading, f"{what}; the group had read up to {place.read_to}")
        self.read_again += sum(offset < place.read_to for offset in offsets)
        place.read_to = max(place.read_to, offsets[-1] + 1)

    def may_commit(self, reading: Reading) -> bool:
        """Nobody has been handed anything there since."""
        return id(reading) not in self._places[reading.partition].former

    def committed(self, reading: Reading, offset: int, *, might: bool) -> None:
        """A member was told that its place is safe. `might` is what `may_commit` said when it asked."""
        if not might:
            self._find(reading, f"{reading.who} could commit {offset} after another had begun to read there")
            return
        place = self._places[reading.partition]
        place.committed = max(place.committed, offset)

    def _find(self, reading: Reading, what: str) -> None:
        self.findings.append(f"partition {reading.partition}: {what}")
