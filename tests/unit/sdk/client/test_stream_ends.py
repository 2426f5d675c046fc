"""How the end of a long stream is told to who keeps it open."""

from __future__ import annotations

import asyncio
import warnings
from unittest.mock import Mock

import pytest

from streamkeep.mirror.logs.fetching import FrameFetcher
from streamkeep_common.broker_streams import exchange
from streamkeep_common.errors import InvalidRequestError, UnavailableError
from streamkeep_common.seams.network import ClientStream, RpcError, Status
from streamkeep_proto.v1.broker_pb2 import FetchRequest, FetchResponse


class EndingStream:
    """A stream whose first message is its end."""

    received_bytes = 0

    def __init__(self, status: Status | None) -> None:
        self._status = status

    async def send(self, message: FetchRequest | bytes) -> None: ...

    async def receive(self) -> FetchResponse | None:
        if self._status is None:
            return None
        raise RpcError(self._status, "the end")

    async def half_close(self) -> None: ...

    def cancel(self) -> None: ...


class Silent:
    """Says and hears nothing."""

    async def send_loop(self, stream: ClientStream[FetchRequest, FetchResponse]) -> None:
        await asyncio.Event().wait()

    def on_message(self, message: FetchResponse) -> None: ...

    def on_silence(self) -> None: ...


@pytest.mark.parametrize("status", [None, Status.UNAVAILABLE, Status.INTERNAL, Status.UNKNOWN])
async def test_a_stream_that_breaks_however_it_is_reported_is_worth_opening_again(
    status: Status | None,
) -> None:
    error = await exchange(EndingStream(status), Silent())
    assert isinstance(error, UnavailableError) and error.retriable


async def test_a_request_that_the_broker_refuses_is_not_repeated() -> None:
    error = await exchange(EndingStream(Status.INVALID_ARGUMENT), Silent())
    assert isinstance(error, InvalidRequestError) and not error.retriable


async def test_a_stream_that_ends_just_as_its_reader_pauses_leaves_no_coroutine_unawaited() -> None:
    class Interrupted(EndingStream):
        async def receive_each(self, handle) -> None:
            handle(FetchResponse()).close()

    fetcher = FrameFetcher(Mock(), budget_bytes=0)
    reader = Silent()
    reader.on_message = lambda _message: fetcher._pause()
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        await exchange(Interrupted(None), reader)
    assert not caught
