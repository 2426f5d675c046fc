"""A direct connection calls the handler of `receive_each` by itself, and keeps the promises of a task."""

import asyncio
from unittest import mock

import pytest
from google.protobuf.wrappers_pb2 import BytesValue

from streamkeep_common.seams import RpcError, Status
from streamkeep_common.seams.receiving import receive_each
from streamkeep_common.seams.tcp.frames import HEADER, Kind
from streamkeep_common.seams.tcp.server import TcpServerStream
from streamkeep_common.seams.tcp.stream import AT_ONCE_BYTES, MESSAGES_IN_A_ROW, WINDOW_BYTES
from tests.support.waiting import until


def frame(kind, payload=b""):
    return HEADER.pack(len(payload), kind) + payload


def message(value):
    return frame(Kind.MESSAGE, BytesValue(value=value).SerializeToString())


class Server:
    """The server's end of a stream whose socket the test plays. `react` decides what the handler returns."""

    def __init__(self):
        self.values, self.react, self.task = [], lambda: None, None
        self.transport = mock.Mock(**{"is_closing.return_value": False})
        self.transport.get_extra_info = {"socket": mock.Mock()}.get
        self.stream = TcpServerStream(mock.Mock(id=b"", is_stopping=False))
        self.stream.request_type = BytesValue
        self.stream.connection_made(self.transport)
        self.arrive(frame(Kind.OPEN, b"/real.v1.Real/Talk"))

    def arrive(self, data):
        while data:
            buffer = self.stream.get_buffer(-1)
            size = min(len(buffer), len(data))
            buffer[:size], data = data[:size], data[size:]
            self.stream.buffer_updated(size)

    async def listen(self):
        self.task = asyncio.create_task(receive_each(self.stream, self._handle))
        await asyncio.sleep(0)

    def _handle(self, request):
        self.values.append(request.value)
        return self.react()


@pytest.fixture
async def server():
    server = Server()
    await server.listen()
    yield server
    server.stream.connection_lost(None)
    await asyncio.gather(server.task, return_exceptions=True)


async def test_a_lone_small_message_is_handled_before_any_task_runs(server):
    server.arrive(message(b"a"))
    assert server.values == [b"a"]
    server.arrive(frame(Kind.HALF_CLOSE))
    await server.task


@pytest.mark.parametrize("queued", [[b"a", b"b"], [bytes(AT_ONCE_BYTES)]], ids=["several", "large"])
async def test_no_message_overtakes_those_that_wait_for_the_task(server, queued):
    server.arrive(b"".join(map(message, queued)))
    server.arrive(message(b"z"))
    assert not server.values
    server.arrive(frame(Kind.HALF_CLOSE))
    await server.task
    assert server.values == [*queued, b"z"]


async def test_other_tasks_run_during_a_flood_of_messages(server):
    server.arrive(message(b"") * (5 * MESSAGES_IN_A_ROW))
    while (before := len(server.values)) < 5 * MESSAGES_IN_A_ROW:
        await asyncio.sleep(0)
        assert len(server.values) - before <= MESSAGES_IN_A_ROW + 1


async def test_unfinished_work_holds_back_later_messages_and_then_the_peer(server):
    finished = asyncio.Event()
    server.react = finished.wait
    for value in (b"a", b"b", bytes(WINDOW_BYTES)):
        server.arrive(message(value))
        await asyncio.sleep(0)
    assert server.values == [b"a"]
    server.transport.pause_reading.assert_called_once()
    finished.set()
    await until(lambda: len(server.values) == 3)
    server.transport.resume_reading.assert_called_once()


async def test_a_handlers_error_is_raised_in_the_task_and_ends_the_handling(server):
    server.react = mock.Mock(side_effect=LookupError)
    server.arrive(message(b"a"))
    server.arrive(message(b"b"))
    with pytest.raises(LookupError):
        await server.task
    assert server.values == [b"a"]


async def test_an_invalid_message_is_reported_even_if_the_task_is_cancelled_first(server):
    server.arrive(frame(Kind.MESSAGE, b"\xff"))
    server.task.cancel()
    await asyncio.wait([server.task])
    await server.listen()
    with pytest.raises(RpcError) as raised:
        await server.task
    assert raised.value.status is Status.INVALID_ARGUMENT


async def test_a_message_that_arrives_after_a_cancellation_waits_for_the_next_receiver(server):
    server.task.cancel()
    server.arrive(message(b"a"))
    await asyncio.wait([server.task])
    assert not server.values
    assert (await server.stream.receive()).value == b"a"


async def test_work_that_has_not_begun_is_dropped_by_a_cancellation(server):
    work = asyncio.sleep(0)
    server.react = lambda: work
    server.arrive(message(b"a"))
    server.task.cancel()
    await asyncio.wait([server.task])
    assert work.cr_frame is None


async def test_a_message_is_sent_at_once_unless_the_connection_is_full_or_gone(server):
    assert server.stream.send_at_once(b"a")
    server.stream.pause_writing()
    assert not server.stream.send_at_once(b"b")
    server.stream.resume_writing()
    server.stream.finish(None)
    assert not server.stream.send_at_once(b"c")
    written = [each.args[0] for each in server.transport.write.call_args_list]
    assert written[1:] == [frame(Kind.MESSAGE, b"a"), frame(Kind.END, b"\0")]
