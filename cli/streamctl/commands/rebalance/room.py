"""Words the lack of room for a plan's moves."""

from __future__ import annotations

from collections.abc import Iterator

from streamctl.text import brokers_text, size_text
from streamkeep_common.room import Room


def shortages(room: Room, at_once: int) -> Iterator[str]:
    """Describe each file system that is too small for the moves, if `at_once` of them run at a time."""
    for each in room.file_systems:
        if (peak_bytes := each.peak_bytes(at_once)) > each.usable_bytes:
            fewer = ", or move fewer partitions at once" if each.peak_bytes(1) <= each.usable_bytes else ""
            yield (
                f"the file system of {each.path} ({brokers_text(list(each.brokers))}) has no room: it "
                f"would grow by {size_text(peak_bytes)}, but only {size_text(each.usable_bytes)} of its "
                f"free space can be used; free some space, or add a broker{fewer}"
            )
