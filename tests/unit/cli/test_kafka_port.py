"""The check for a Kafka listener, after no coordinator has answered."""

import asyncio
import socket
import threading

from streamctl.kafka_port import find_kafka_port


def test_a_command_ends_while_a_lookup_hangs(monkeypatch):
    repaired, lookups = threading.Event(), []

    def hang(*_, **__):
        lookups.append(threading.current_thread())
        repaired.wait(30)
        raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")

    monkeypatch.setattr(socket, "getaddrinfo", hang)
    try:
        assert asyncio.run(find_kafka_port(["hanging.test:7101"])) is None
        assert [(each.is_alive(), each.daemon) for each in lookups] == [(True, True)]
    finally:
        repaired.set()
