"""One container that runs `dev`, and clients outside it that see only its published ports.

No container engine is needed. `check` creates a network namespace for the clients. In it, this module's
program starts the command in a second namespace, and forwards the published ports as Docker's proxy does.
"""

from __future__ import annotations

import asyncio
import http.cookiejar
import os
import re
import socket
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Mapping, Sequence
from contextlib import suppress

import psutil

from tests.support.documents import ROOT, blocks

ADDRESS = "10.77.0.2"
TIMEOUT_S = 120


def check(command: Sequence[str], environment: Mapping[str, str] | None = None) -> None:
    """Run `command` as the container of the guide. Needs root. Raises AssertionError."""
    program = [sys.executable, "-m", "tests.trials.kubernetes.container", *command]
    done = subprocess.run(
        ["unshare", "--net", *program], cwd=ROOT, env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


def published_ports() -> list[int]:
    """Those of the guide's `docker run` for all kinds of clients."""
    lines = [line for block in blocks("docs/guides/containers.md") for line in block.commands()]
    return max(([int(port) for port in re.findall(r"-p [\d.]+:(\d+):\1\b", line)] for line in lines), key=len)


def _connect(pid: int) -> None:
    inside = ("nsenter", f"--net=/proc/{pid}/ns/net")
    for command in (
        ("ip", "link", "set", "lo", "up"),
        ("ip", "link", "add", "outer", "type", "veth", "peer", "name", "inner", "netns", str(pid)),
        ("ip", "address", "add", "10.77.0.1/24", "dev", "outer"),
        ("ip", "link", "set", "outer", "up"),
        (*inside, "ip", "address", "add", f"{ADDRESS}/24", "dev", "inner"),
        (*inside, "ip", "link", "set", "inner", "up"),
    ):
        subprocess.run(command, check=True)


def _publish(port: int, used: set[int]) -> None:
    def copy(source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(65_536):
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)

    def forward(listener: socket.socket) -> None:
        while True:
            ends = listener.accept()[0], socket.create_connection((ADDRESS, port))
            used.add(port)
            for pair in (ends, ends[::-1]):
                threading.Thread(target=copy, args=pair, daemon=True).start()

    threading.Thread(target=forward, args=[socket.create_server(("127.0.0.1", port))], daemon=True).start()


def _run_readme(name: str) -> str:
    (program,) = (block.text for block in blocks("README.md") if block.title == name)
    return subprocess.check_output([sys.executable, "-c", program], text=True, timeout=TIMEOUT_S)


async def _create_topic(name: str) -> None:
    from streamkeep import Admin

    async with Admin("localhost:7101") as admin:
        await admin.create_topic(name)


def _use(said: str) -> None:
    from confluent_kafka.schema_registry import Schema, SchemaRegistryClient

    assert "the cluster is open" in said and "is ignored" not in said
    assert "The schema registry is at" in said, said
    used: set[int] = set()
    _publish(9092, used)
    assert _run_readme("with_kafka.py") == "b'hello'\n", "one port is enough for Kafka's clients"
    for port in set(published_ports()) - {9092}:
        _publish(port, used)
    asyncio.run(_create_topic("rides"))
    _run_readme("first.py")
    assert "receipt for bob" in _run_readme("receipts.py")
    registry = SchemaRegistryClient({"url": "http://localhost:8081"})
    assert registry.register_schema("rides-value", Schema('"string"', "AVRO")) > 0
    browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar()))
    browser.open(re.findall(r"The console is at (\S+)", said)[0], timeout=TIMEOUT_S)
    assert b"rides" in browser.open("http://127.0.0.1:7100/topics/rides", timeout=TIMEOUT_S).read()
    assert used == set(published_ports())


def _use_gateway() -> None:
    import grpc

    from streamkeep.gateway.v1.gateway_pb2 import ReadRequest
    from streamkeep.gateway.v1.gateway_pb2_grpc import GatewayServiceStub

    for port in (8082, 8083):
        _publish(port, set())
    urllib.request.urlopen("http://localhost:8082/v1/topics/rides/records?key=web", b"tea", TIMEOUT_S)
    with grpc.insecure_channel("127.0.0.1:8083", [("grpc.enable_http_proxy", 0)]) as channel:
        request = ReadRequest(topic="rides", start="earliest", key=b"web")
        responses = GatewayServiceStub(channel).Read(request, timeout=TIMEOUT_S)
        assert next(record.value for each in responses for record in each.records) == b"tea"


def main(command: Sequence[str]) -> None:
    assert [name for _, name in socket.if_nameindex() if name.startswith(("eth", "en"))] == [], "use `check`"
    start = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "-", *command]
    with subprocess.Popen(start, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as container:
        try:
            said = ""
            while "Press Ctrl-C" not in said:
                said += (line := container.stdout.readline())
                assert line, f"the container has exited:\n{said}"
            print(said)
            _connect(container.pid)
            _use(said)
            if "STREAMKEEP_DEV_GATEWAY" in os.environ:
                _use_gateway()
        finally:
            with suppress(psutil.Error):
                for process in [*psutil.Process(container.pid).children(recursive=True), container]:
                    with suppress(psutil.Error):
                        process.kill()


if __name__ == "__main__":
    main(sys.argv[1:])
