"""Frees the records that a sink's failed writes leave behind.

Tracebacks keep them in reference cycles. Python's collector is triggered by the number of new containers,
not by their size, so an outage could pile up gigabytes before it runs.
"""

from __future__ import annotations

import gc

from streamkeep_common.limits import MIB

LIMIT_BYTES = 16 * MIB


class Garbage:
    """Runs the collector whenever LIMIT_BYTES may have been left in cycles."""

    def __init__(self) -> None:
        self._bytes = 0

    def add(self, size_bytes: int) -> None:
        self._bytes += size_bytes
        if self._bytes >= LIMIT_BYTES:
            self._bytes = 0
            gc.collect()
