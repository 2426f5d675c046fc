"""Simulated byte streams: the real `ByteListener` on in-memory pipes.

A pipe has a fixed latency and backpressure in both directions, and closes when the server's process is
killed. Weather does not affect it. Cuts and filters hold up what it carries, if it knows its client's host.
"""

from __future__ import annotations

import asyncio

from streamkeep_common.seams.tcp.byte_streams import ByteListener
from tests.simulator.network.filters import KAFKA, Path

LATENCY_S = 0.001
WINDOW_BYTES = 64 * 1024
"""The most that the server reads at once, and what it may write to a client that does not read."""


class SimByteListener(ByteListener):
    def __init__(self, fabric, process, address, handler):
        super().__init__(handler)
        self.address = address
        self._fabric, self._process = fabric, process
        self._pipes = []
        fabric.byte_listeners[address] = self
        process.at_kill(self._die)

    def resume(self):
        for pipe in self._pipes:
            pipe.resume()

    def connect(self, client):
        self._pipes = [each for each in self._pipes if not each.is_closing()]
        self._pipes.append(Pipe(self._fabric, self._process, self._process.call(self.accept), client))
        return self._pipes[-1].client

    async def stop(self, grace_s):
        self._stop_listening()
        await super().stop(grace_s)

    def _stop_listening(self):
        if self._fabric.byte_listeners.get(self.address) is self:
            del self._fabric.byte_listeners[self.address]

    def _die(self):
        self._stop_listening()
        for pipe in self._pipes:
            pipe.abort()


class ClientEnd:
    """The client's end of a pipe. `reader` is an `asyncio.StreamReader`."""

    def __init__(self, pipe):
        self.reader = asyncio.StreamReader()
        self.write = pipe.send_to_server
        self.close = pipe.close_by_client
        self.set_reading = pipe.set_client_reading
        self.unread_by_server = pipe.to_server


class Pipe:
    """The server's `asyncio.Transport`."""

    def __init__(self, fabric, process, protocol, client):
        self._inbound = Path(client, process.name, client, KAFKA, fabric.time())
        self._outbound = self._inbound._replace(source=process.name, target=client)
        self._is_held = False
        self.to_server = bytearray()
        self.client = ClientEnd(self)
        self._to_client = bytearray()
        self._fabric, self._process, self._protocol = fabric, process, protocol
        self._loop = asyncio.get_running_loop()
        self._server_reads = self._client_reads = True
        self._is_congested = self._is_closing = self._has_client_closed = self._is_lost = False
        process.call(protocol.connection_made, self)

    def send_to_server(self, data):
        self.to_server += data
        self._move_soon()

    def close_by_client(self):
        self._has_client_closed = True
        self._move_soon()

    def set_client_reading(self, is_reading):
        self._client_reads = is_reading
        self._move_soon()

    def get_extra_info(self, name):
        return ("10.0.0.1", 1) if name == "peername" else None

    def writelines(self, pieces):
        self.write(b"".join(pieces))

    def get_write_buffer_size(self):
        return len(self._to_client)

    def is_closing(self):
        return self._is_closing

    def pause_reading(self):
        self._server_reads = False

    def resume_reading(self):
        self._server_reads = True
        self._move_soon()

    def write(self, data):
        self._to_client += data
        if len(self._to_client) > WINDOW_BYTES and not self._is_congested:
            self._is_congested = True
            self._protocol.pause_writing()
        self._move_soon()

    def close(self):
        self._is_closing = True
        self._move_soon()

    def abort(self):
        self._to_client.clear()
        self.close()

    def resume(self):
        """Go on after a cut."""
        if self._is_held:
            self._is_held = False
            self._move_soon()

    def _holds(self, path, waiting):
        is_cut = self._fabric.is_cut(path.source, path.target) or self._fabric.is_filtered(path, len(waiting))
        self._is_held |= is_cut
        return is_cut

    def _move_soon(self):
        self._fabric.later(LATENCY_S, self._move)

    def _move(self):
        if self._is_lost:
            return
        is_open = not self._holds(self._outbound, self._to_client)
        if is_open and self._to_client and (self._client_reads or self._has_client_closed):
            self.client.reader.feed_data(bytes(self._to_client))
            self._to_client.clear()
            if self._is_congested:
                self._is_congested = False
                self._in_server(self._protocol.resume_writing)
        if self._is_closing:
            if is_open and not self._to_client:
                self._is_lost = True
                self.client.reader.feed_eof()
                self._in_server(lambda: self._protocol.connection_lost(None))
        else:
            self._in_server(self._deliver)

    def _deliver(self):
        if self._is_closing or not self._server_reads or self._holds(self._inbound, self.to_server):
            return
        if self.to_server:
            count = min(len(self.to_server), WINDOW_BYTES)
            self._protocol.get_buffer(-1)[:count] = self.to_server[:count]
            del self.to_server[:count]
            self._protocol.buffer_updated(count)
            self._move_soon()
        elif self._has_client_closed:
            self.close()

    def _in_server(self, action):
        self._process.call(self._loop.call_soon, action)
