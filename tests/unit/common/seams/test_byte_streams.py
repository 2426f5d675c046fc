"""A byte stream on asyncio's own loop, which the test kit uses."""

import asyncio

from streamkeep_common.limits import MIB
from streamkeep_common.seams.tcp.byte_streams import listen_for_bytes


async def test_pieces_arrive_joined_and_hold_their_writer_up_until_they_are_read():
    pieces = [b"", b"first", memoryview(bytes(32 * MIB)), b""]
    written, drained = asyncio.Event(), asyncio.Event()

    async def serve(stream):
        stream.write_pieces(pieces)
        written.set()
        await stream.drain()
        drained.set()

    listener = await listen_for_bytes("127.0.0.1:0", serve)
    reader, writer = await asyncio.open_connection(*listener.address.rsplit(":", 1))
    try:
        await written.wait()
        assert not drained.is_set()
        assert await reader.read() == b"".join(pieces)
        assert drained.is_set()
    finally:
        writer.close()
        await listener.stop(0)
