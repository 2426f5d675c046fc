"""The readiness probe, which gRPC's health service reports under its own name, separately from liveness.

A server is live as soon as its port is open. A rolling restart must wait until each server is ready again, or
a partition or the quorum could be left with too few members.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from streamkeep_common.seams import Service

READY: Final = "ready"
"""The health service name for readiness. All other names, including the empty one, report liveness."""


def readiness(is_ready: Callable[[], bool]) -> Service:
    """Return the readiness service, which calls `is_ready` on each probe."""
    return Service(READY, {}, {}, is_serving=is_ready)
