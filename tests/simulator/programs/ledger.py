"""The records that were written and processed, and the invariants that relate them to the group's offsets."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping

from tests.simulator.violation import require

Position = tuple[int, int]
"""A partition and an offset in it."""


class Ledger:
    """`due` holds the records that the group has to process: all that were written after its start."""

    def __init__(self) -> None:
        self.due: set[Position] = set()
        self.processed: set[Position] = set()

    def check_committed(self, offsets: Mapping[int, int]) -> None:
        skipped = sorted(each for each in self.due - self.processed if each[1] < offsets.get(each[0], 0))
        require(not skipped, "every committed offset was processed", f"{offsets} skips {skipped}")

    def check_complete(self) -> None:
        lost, early = sorted(self.due - self.processed), sorted(self.processed - self.due)
        require(not lost, "every record is processed", f"lost {lost}")
        require(not early, "a group begins at its start", f"processed {early}")

    def check_output(self, output: Iterable[Position]) -> None:
        """For transactional programs, a record is processed when its result is committed."""
        counts = Counter(output)
        repeated = sorted(each for each, count in counts.items() if count > 1)
        require(not repeated, "every result is written once", f"repeated {repeated}")
        self.processed = set(counts)
