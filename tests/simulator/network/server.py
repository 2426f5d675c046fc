"""The serving side of the simulated network."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from streamkeep_common.seams.calls import Calls
from streamkeep_common.seams.network import Service
from tests.simulator.network.stream import SimServerStream
from tests.simulator.processes import SimProcess

if TYPE_CHECKING:
    from tests.simulator.network import Fabric

_log = logging.getLogger(__name__)


class SimListener:
    """See `seams.Listener`. Handlers run in the process that listens."""

    def __init__(
        self, fabric: Fabric, process: SimProcess, address: str, services: Sequence[Service]
    ) -> None:
        self.address = address
        self.process = process
        self._fabric = fabric
        self._calls = Calls(services, _log)

    def accept(self, path: str, stream: SimServerStream[Any, Any]) -> None:
        stream.handler = self.process.call(self._calls.start, path, stream)

    async def stop(self, grace_s: float) -> None:
        self._fabric.stop_listening(self.address)
        await self._calls.stop(grace_s)
