"""An event loop, sockets and threads in virtual time, which are all that the meter replaces."""

import asyncio
import contextvars
import heapq
import itertools
from collections import Counter
from functools import partial

LATENCY_S = 0.0001

OWNER = contextvars.ContextVar("OWNER", default=None)
"""The server or client on whose behalf a callback runs."""


def spawn(owner, work):
    context = contextvars.copy_context()
    context.run(OWNER.set, owner)
    return asyncio.get_running_loop().create_task(work, context=context)


class Loop(asyncio.BaseEventLoop):
    """An event loop in virtual time.

    While it has a `meter`, each callback is charged to the node that `roots` gives for its owner. `messages`
    counts each owner's reads and writes of sockets.
    """

    def __init__(self):
        super().__init__()
        self.now, self.meter, self.roots, self.messages = 0.0, None, {}, Counter()
        self._timers, self._order, self._servers = [], itertools.count(), {}

    def time(self):
        return self.now

    def call_soon(self, callback, *arguments, context=None):
        self._ready.append(handle := asyncio.Handle(callback, arguments, self, context))
        return handle

    def call_later(self, delay, callback, *arguments, context=None):
        timer = asyncio.Handle(callback, arguments, self, context)
        heapq.heappush(self._timers, (self.now + (delay if delay > 1e-6 else 1e-6), next(self._order), timer))
        return timer

    def call_at(self, when, callback, *arguments, context=None):
        return self.call_later(when - self.now, callback, *arguments, context=context)

    def _run_once(self):
        if not self._ready:
            self.now = self._timers[0][0]
        while self._timers and self._timers[0][0] <= self.now:
            self._ready.append(heapq.heappop(self._timers)[2])
        for _ in range(len(self._ready)):
            handle = self._ready.popleft()
            if handle._cancelled:
                continue
            root = self.roots.get(handle._context.get(OWNER))
            if self.meter is None or root is None:
                handle._run()
            else:
                self.meter.call(root, handle._run)

    async def create_server(self, protocol_factory, *, sock, **_):
        self._servers[sock.port] = protocol_factory, contextvars.copy_context()

    async def create_connection(self, protocol_factory, _host, port):
        accept, context = self._servers[port]
        near, far = Socket(self, protocol_factory), context.copy().run(Socket, self, accept)
        near.peer, far.peer = far, near
        near.protocol.connection_made(near)
        far.context.run(far.protocol.connection_made, far)
        return near, near.protocol


class Socket(asyncio.Transport):
    """One end of a connection in memory. It stands for the transport and for its socket."""

    def __init__(self, loop, protocol_factory):
        super().__init__({"socket": self, "peername": ("127.0.0.1", 50000)})
        self.protocol, self.context = protocol_factory(), contextvars.copy_context()
        self._loop, self._owner, self._is_closed = loop, OWNER.get(), False

    def write(self, data):
        self._loop.messages[self._owner] += 1
        self._loop.call_later(LATENCY_S, self.peer.receive, memoryview(data), context=self.peer.context)

    def receive(self, data):
        while data and not self._is_closed:
            self._loop.messages[self._owner] += 1
            buffer = self.protocol.get_buffer(-1)
            size = min(len(buffer), len(data))
            buffer[:size], data = data[:size], data[size:]
            self.protocol.buffer_updated(size)

    def close(self):
        if not self._is_closed:
            self._is_closed = True
            self._loop.call_soon(self.protocol.connection_lost, None, context=self.context)
            self._loop.call_later(LATENCY_S, self.peer.close)

    abort = close

    def is_closing(self):
        return self._is_closed

    def get_write_buffer_size(self):
        return 0

    def setsockopt(self, *_):
        pass

    def fileno(self):
        return -1


class ListeningSocket:
    ports = itertools.count(20000)

    def __init__(self, port):
        self.port = port or next(self.ports)

    def getsockname(self):
        return "127.0.0.1", self.port


class Clock:
    def __init__(self, loop):
        self.monotonic, self.sleep = loop.time, asyncio.sleep

    def now_ms(self):
        return 1_800_000_000_000 + int(self.monotonic() * 1000)


class Workers:
    """Runs blocking work on the event loop, a fixed virtual time after it was asked for."""

    def __init__(self, loop, delay_s):
        self._loop, self._delay_s = loop, delay_s

    def start(self, _name):
        return self

    def run(self, work):
        future = self._loop.create_future()
        self._loop.call_later(self._delay_s, self._finish, work, future)
        return future

    def _finish(self, work, future):
        try:
            settle = partial(future.set_result, work())
        except Exception as error:
            settle = partial(future.set_exception, error)
        if not future.done():
            settle()

    async def close(self):
        await asyncio.sleep(2 * self._delay_s)
