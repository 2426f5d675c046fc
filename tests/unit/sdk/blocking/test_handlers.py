"""The SDK amid what calls the application at moments of its own: of signals, of log messages, at the end."""

from __future__ import annotations

import logging
import os
import subprocess
import sys

import pytest

from streamkeep.blocking import Producer
from streamkeep.blocking.portal import PORTAL
from streamkeep.blocking.staging import Staging
from streamkeep.testing import Cluster
from streamkeep_common import client_log
from streamkeep_common.client_log import get_logger
from tests.unit.sdk.blocking.world import DEADLINE_S, cluster

__all__ = ["cluster"]

LOGGER = "streamkeep.test_handlers"

AT_EXIT = """
import asyncio, atexit
from streamkeep.blocking.portal import PORTAL
atexit.register(lambda: print(PORTAL.call(lambda: asyncio.sleep(0, "usable"))))
PORTAL.call(lambda: asyncio.sleep(0))
"""


class Heard(logging.Handler):
    """Notes what it is given, under the lock that every handler has."""

    def __init__(self) -> None:
        super().__init__()
        self.messages: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.messages.append(record.getMessage())


async def log() -> None:
    get_logger(LOGGER).warning("no coordinator answers")


def test_the_sdk_waits_for_no_handler_of_log_messages(monkeypatch: pytest.MonkeyPatch) -> None:
    """One that sends them to a topic would wait for the SDK, and the SDK for it."""
    monkeypatch.setattr(client_log, "_FLUSH_S", DEADLINE_S)  # One second is too short on a busy machine.
    handler = Heard()
    logger = logging.getLogger(LOGGER)  # The root logger also gets the messages of other tests' threads.
    logger.addHandler(handler)
    try:
        with handler.lock:  # A failure must not leave it held: that would stop the SDK's logging for good.
            PORTAL.call(log, timeout_ms=round(DEADLINE_S * 1_000))
            assert handler.messages == []
        client_log.flush()
        assert handler.messages == ["no coordinator answers"]
    finally:
        logger.removeHandler(handler)


def test_a_handler_of_signals_that_interrupts_a_send_cannot_wait_and_is_told_what_to_do(
    cluster: Cluster,
) -> None:
    topic = cluster.topic()
    with Producer(cluster.bootstrap) as producer:
        producer.partitions_for(topic)
        cluster.kill_broker(1)  # or the record might be there before it is waited for
        delivery = producer.send(topic, b"0")
        with producer._staging._lock:  # as in the middle of `send`
            for wait in (producer.flush, producer.close, delivery.result):
                with pytest.raises(RuntimeError, match="have the handler set a flag"):
                    wait()
        cluster.start_broker(1)
        producer.flush()
        assert delivery.result().offset == 0


@pytest.mark.skipif(not hasattr(os, "fork"), reason="servers cannot run here")
def test_what_the_application_registers_for_its_end_can_still_close_and_deliver() -> None:
    """Though it was registered before the SDK was used for the first time."""
    run = subprocess.run([sys.executable, "-c", AT_EXIT], check=True, timeout=60, capture_output=True)
    assert run.stdout == b"usable\n"


def test_loggers_stay_what_the_application_has_made_them() -> None:
    class Numbered(logging.Logger):
        __slots__ = ("number",)

    logging.setLoggerClass(Numbered)
    try:
        assert isinstance(get_logger("streamkeep.made_by_the_application"), Numbered)
    finally:
        logging.setLoggerClass(logging.Logger)


def test_a_send_without_room_in_such_a_handler_is_told_so_too() -> None:
    staging = Staging(10)
    row = (bytes(10), None, None, None, None)
    staging.add("t", row, 10, waits=True)
    with staging._lock, pytest.raises(RuntimeError, match="have the handler set a flag"):
        staging.add("t", row, 10, waits=True)
