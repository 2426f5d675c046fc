"""Recognizes a port that serves Kafka's protocol, which users often give in place of a coordinator's."""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Sequence

_TIMEOUT_S = 1.0
_API_VERSIONS = 18
_CORRELATION_ID = 0x5354_4B50
_REQUEST = struct.pack(">ihhih", 10, _API_VERSIONS, 0, _CORRELATION_ID, -1)
"""ApiVersions 0 without a client id, which every Kafka listener answers, even before a login."""


async def find_kafka_port(addresses: Sequence[str]) -> str | None:
    """Return the first of these host:port addresses that answers in Kafka's protocol, without TLS."""
    answers = await asyncio.gather(*map(_speaks_kafka, addresses))
    return next((address for address, is_kafka in zip(addresses, answers, strict=True) if is_kafka), None)


async def _speaks_kafka(address: str) -> bool:
    # The command could not exit while a lookup of asyncio's hangs.
    from streamkeep_common.seams.tcp.addresses import connect
    from streamkeep_common.seams.tcp.resolver import RESOLVER, host_of

    reader = asyncio.StreamReader()
    try:
        async with asyncio.timeout(_TIMEOUT_S):
            found = await RESOLVER.resolve(host_of(address), or_last_known=False)
            writer = await connect(
                address, found.ips, lambda: asyncio.StreamReaderProtocol(reader), _TIMEOUT_S
            )
            try:
                writer.write(_REQUEST)
                header = await reader.readexactly(8)
            finally:
                writer.close()
    except (OSError, EOFError, ValueError):
        return False
    return int.from_bytes(header[4:]) == _CORRELATION_ID
