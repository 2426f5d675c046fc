"""Takes restore points that have every piece of their packed queues, fetching only the new pieces."""

from __future__ import annotations

from collections import ChainMap, deque
from collections.abc import Awaitable, Callable

from streamkeep_common.packed_queues import pieces_in, with_pieces
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint, TakeRestorePointRequest

MAX_CALLS = 10
"""How many points are taken at most to collect the pieces that do not fit into one response."""


class PointTaker:
    """Takes restore points with `ask`, and remembers their pieces."""

    def __init__(self, ask: Callable[[TakeRestorePointRequest], Awaitable[RestorePoint]]) -> None:
        self._ask = ask
        # A link's comparison may take a point of other topics between two of the link's own.
        self._recent: deque[dict[bytes, bytes]] = deque(maxlen=2)

    async def take(self, request: TakeRestorePointRequest) -> RestorePoint:
        """Return a point. A queue that changes faster than its pieces arrive is partial in it."""
        for _ in range(MAX_CALLS):
            known = ChainMap(*self._recent)
            request.known_pieces[:] = known
            point = await self._ask(request)
            pieces = {it.digest: it.data or known.get(it.digest, b"") for it in pieces_in(point.groups)}
            self._recent.append({digest: data for digest, data in pieces.items() if data})
            if all(pieces.values()):
                break
        return with_pieces(point, pieces) if pieces else point
