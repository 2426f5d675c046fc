"""Starts Streamkeep's schema registry, and sends requests to any registry."""

from __future__ import annotations

import http.client
import json
import logging
import select
import shutil
import signal
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from streamkeep.testing import Cluster
from tests.ecosystem.trial.harness import INSTALLED, Process, Trial
from tests.support.cli.program import STREAMCTL
from tests.support.ports import reserve_port

MEDIA_TYPE = "application/vnd.schemaregistry.v1+json"


class Answer(NamedTuple):
    status: int
    body: Any


class Registry:
    """One connection to a registry."""

    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        self.url = url
        self._prefix = parts.path
        self._connection = http.client.HTTPConnection(parts.netloc, timeout=120)

    def send(self, method: str, path: str, body: Any = None) -> Answer:
        if (idle := self._connection.sock) and select.select([idle], [], [], 0)[0]:
            self._connection.close()  # The server has closed it. The request opens a new one.
        headers = {"Accept": MEDIA_TYPE} | ({} if body is None else {"Content-Type": MEDIA_TYPE})
        self._connection.request(
            method, self._prefix + path, None if body is None else json.dumps(body), headers
        )
        response = self._connection.getresponse()
        text = response.read().decode(errors="replace")
        try:
            return Answer(response.status, json.loads(text))
        except ValueError:
            return Answer(response.status, text)

    def ask(self, method: str, path: str, body: Any = None) -> Any:
        answer = self.send(method, path, body)
        assert answer.status == 200, f"{method} {self.url}{path}: {answer}"
        return answer.body

    def close(self) -> None:
        self._connection.close()


def connect(url: str) -> closing[Registry]:
    return closing(Registry(url))


@contextmanager
def new_trial(name: str, kind: type[Trial] = Trial) -> Iterator[Trial]:
    """A cluster of one broker. The programs' logs are kept in .bench/ecosystem/logs/."""
    logging.disable(logging.WARNING)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # Stops the programs, as Ctrl-C does.
    logs = INSTALLED / "logs" / name
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    with ExitStack() as cleanup:
        folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="streamkeep-registry-")))
        cluster = cleanup.enter_context(Cluster(processes=True, kafka=True))
        yield kind(cluster, folder, logs, cleanup)


def launch_ours(trial: Trial, name: str) -> tuple[Process, str]:
    """Start `streamctl registry run` without waiting for it. Return it and its URL."""
    address = f"127.0.0.1:{reserve_port()}"
    command = [*STREAMCTL, "registry", "run", "-b", trial.cluster.bootstrap, "--listen", address]
    return trial.start(name, command), f"http://{address}"


def answers(url: str, path: str = "/subjects") -> bool:
    try:
        with connect(url) as registry:
            return registry.send("GET", path).status == 200
    except OSError:
        return False


def start_ours(trial: Trial, name: str) -> tuple[Process, str]:
    process, url = launch_ours(trial, name)
    trial.wait_until(f"{name} is ready", lambda: answers(url))
    return process, url
