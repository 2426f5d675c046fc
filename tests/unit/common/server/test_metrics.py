from __future__ import annotations

import asyncio
import itertools
import re
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import prometheus_client
import pytest

from streamkeep_common.server import metrics as module
from streamkeep_common.server.metrics import Metrics, MetricsEndpoint


@asynccontextmanager
async def serving(metrics: Metrics) -> AsyncIterator[tuple[str, int]]:
    endpoint = MetricsEndpoint(metrics)
    host, _, port = (await endpoint.start("127.0.0.1:0")).rpartition(":")
    try:
        yield host, int(port)
    finally:
        async with asyncio.timeout(5):
            await endpoint.stop()


async def exchange(address: tuple[str, int], request: bytes) -> tuple[str, str]:
    """Status line and body."""
    reader, writer = await asyncio.open_connection(*address)
    writer.write(request)
    async with asyncio.timeout(5):
        answer = await reader.read()
    await hang_up(writer)
    head, _, body = answer.partition(b"\r\n\r\n")
    return head.split(b"\r\n")[0].decode(), body.decode()


async def hang_up(writer: asyncio.StreamWriter) -> None:
    writer.close()
    with suppress(ConnectionError):
        await writer.wait_closed()


def get(path: str) -> bytes:
    return f"GET {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode()


async def test_the_content_type_is_the_one_that_every_scraper_knows() -> None:
    async with serving(Metrics()) as address:
        reader, writer = await asyncio.open_connection(*address)
        writer.write(get("/metrics"))
        assert b"text/plain; version=0.0.4;" in await reader.readuntil(b"\r\n\r\n")
        await hang_up(writer)


async def test_what_was_counted_is_served() -> None:
    metrics = Metrics()
    metrics.counter("produced_records", "Records appended.", ["topic"]).labels("flights").inc(3)
    metrics.gauge("partitions", "Partitions hosted.").set(6)
    metrics.histogram("flush_seconds", "Time of a flush.", buckets=(0.001, 0.01)).observe(0.002)
    async with serving(metrics) as address:
        status, body = await exchange(address, get("/metrics"))
    assert status == "HTTP/1.1 200 OK"
    assert 'streamkeep_produced_records_total{topic="flights"} 3.0' in body
    assert "streamkeep_partitions 6.0" in body
    assert 'streamkeep_flush_seconds_bucket{le="0.01"} 1.0' in body
    assert "process_resident_memory_bytes" in body


async def test_what_is_known_anyway_is_asked_for_at_each_fetch() -> None:
    asked = itertools.count(1)
    metrics = Metrics()
    metrics.gauge("asked", "Times.").set_function(lambda: next(asked))
    first, second = metrics.render(), metrics.render()
    assert b"streamkeep_asked 1.0" in first
    assert b"streamkeep_asked 2.0" in second


@pytest.mark.parametrize(
    ("request_bytes", "status"),
    [
        (get("/"), "404 Not Found"),
        (get("/metrics/../etc/passwd"), "404 Not Found"),
        (b"POST /metrics HTTP/1.1\r\n\r\n", "405 Method Not Allowed"),
        (b"\x16\x03\x01\r\n\r\n", "400 Bad Request"),
        (b"GET /metrics\r\n\r\n", "400 Bad Request"),
        (b"GET /metrics HTTP/1.1\r\nX: " + b"x" * 9000, "431 Request Header Fields Too Large"),
    ],
)
async def test_everything_but_get_metrics_is_refused(request_bytes: bytes, status: str) -> None:
    async with serving(Metrics()) as address:
        assert (await exchange(address, request_bytes))[0] == f"HTTP/1.1 {status}"
        assert (await exchange(address, get("/metrics?name=x")))[0] == "HTTP/1.1 200 OK"


async def test_a_request_may_come_in_pieces() -> None:
    async with serving(Metrics()) as address:
        reader, writer = await asyncio.open_connection(*address)
        for piece in (b"GET /met", b"rics HTTP/1.1\r", b"\n\r", b"\n"):
            writer.write(piece)
            await asyncio.sleep(0)
        assert (await reader.readline()) == b"HTTP/1.1 200 OK\r\n"
        await hang_up(writer)


async def test_a_client_that_says_nothing_is_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "EXCHANGE_TIMEOUT_S", 0.02)
    async with serving(Metrics()) as address:
        reader, writer = await asyncio.open_connection(*address)
        with suppress(ConnectionError):
            async with asyncio.timeout(5):
                assert await reader.read() == b""
        await hang_up(writer)


async def test_more_connections_than_a_few_are_turned_away_and_stopping_drops_the_rest() -> None:
    async with serving(Metrics()) as address:
        held = [await asyncio.open_connection(*address) for _ in range(module.MAX_CONNECTIONS)]
        async with asyncio.timeout(5):
            reader, writer = await asyncio.open_connection(*address)
            assert (await reader.readline()) == b"HTTP/1.1 503 Service Unavailable\r\n"
        await hang_up(writer)
    for _, writer in held:
        await hang_up(writer)


async def test_a_taken_port_is_an_os_error() -> None:
    async with serving(Metrics()) as (host, port):
        with pytest.raises(OSError, match=r"cannot listen on 127\.0\.0\.1:\d+: .*Address already in use"):
            await MetricsEndpoint(Metrics()).start(f"{host}:{port}")


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="this machine has no IPv6")
@pytest.mark.parametrize("wildcard", ["0.0.0.0", "[::]"])
async def test_a_wildcard_address_serves_both_ip_versions(wildcard) -> None:
    endpoint = MetricsEndpoint(Metrics())
    await endpoint.start(f"{wildcard}:0")
    (listening,) = endpoint._servers[0].sockets
    found = listening.family, listening.getsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY)
    await endpoint.stop()
    assert found == (socket.AF_INET6, 0)


def test_a_histogram_is_rendered_as_prometheus_clients_own() -> None:
    metrics, registry, buckets = Metrics(), prometheus_client.CollectorRegistry(), (0.001, 0.01, 1, 2.5)
    ours = metrics.histogram("flush_seconds", "Time of a flush.", buckets=buckets)
    theirs = prometheus_client.Histogram(
        "streamkeep_flush_seconds", "Time of a flush.", registry=registry, buckets=buckets
    )
    for value in (0, 0.001, 0.002, 0.01, 2, 2.5, 99):
        ours.observe(value)
        theirs.observe(value)

    def lines(text: bytes) -> list[bytes]:
        return re.findall(rb".*streamkeep_flush_seconds.*", re.sub(rb"_created \d.*", b"_created", text))

    assert lines(metrics.render()) == lines(prometheus_client.generate_latest(registry))
