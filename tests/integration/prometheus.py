"""A real Prometheus on the loopback, with the rules that users load."""

from __future__ import annotations

import asyncio
import json
import re
import shutil
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Mapping
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import pytest

from tests.support.ports import reserve_address
from tests.support.waiting import DEADLINE_S

MONITORING = Path(__file__).parents[2] / "deploy" / "monitoring"
NAMESPACE = "test"
ABOUT_THE_MACHINE = {
    "StreamkeepDiskAlmostFull",
    "StreamkeepDiskFillingUp",
    "StreamkeepEventLoopLate",
    "StreamkeepManyElections",
    "StreamkeepSlowWrites",
}
"""These rightly fire, for minutes, if other programs fill the disk or starve the servers.

tests/unit/deploy/test_alerts.py checks them with made-up series.
"""


def program(name: str) -> str:
    """Skips the test where it is not installed."""
    path = shutil.which(name)
    if path is None:
        pytest.skip(f"needs {name} (Debian: apt install prometheus)")
    return path


class Prometheus:
    """Scrapes `targets`, host:port by name, each half second. What alerts wait for before they fire is left
    out."""

    def __init__(self, folder: Path, targets: Mapping[str, str], namespace: str = NAMESPACE) -> None:
        self._program = program("prometheus")
        self._folder = folder
        self._address = reserve_address()
        rules = (MONITORING / "alerts.yaml").read_text()
        (folder / "alerts.yaml").write_text(re.sub(r"(?m)^ +for: \w+\n", "", rules))
        scraped = [
            {"targets": [address], "labels": {"namespace": namespace, "instance": name}}
            for name, address in targets.items()
        ]
        times = {"scrape_interval": "500ms", "scrape_timeout": "500ms", "evaluation_interval": "500ms"}
        job = {"job_name": "streamkeep", "static_configs": scraped}
        settings = {"global": times, "rule_files": ["alerts.yaml"], "scrape_configs": [job]}
        (folder / "prometheus.yaml").write_text(json.dumps(settings))
        self._process: subprocess.Popen[bytes] | None = None

    async def __aenter__(self) -> Self:
        with (self._folder / "prometheus.log").open("wb") as log:
            self._process = await asyncio.to_thread(
                lambda: subprocess.Popen(
                    [
                        self._program,
                        f"--config.file={self._folder}/prometheus.yaml",
                        f"--storage.tsdb.path={self._folder}/data",
                        f"--web.listen-address={self._address}",
                    ],
                    stdout=log,
                    stderr=log,
                )
            )
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        assert self._process is not None
        self._process.kill()
        await asyncio.to_thread(self._process.wait)

    async def query(self, expression: str) -> list[dict[str, Any]]:
        """The series that it gives now."""
        found = await self._get("query", query=expression)
        return list(found["result"])

    async def metric_names(self) -> set[str]:
        return set(await self._get("label/__name__/values"))

    async def until_data(self, expression: str) -> None:
        """Wait until the expression gives something."""
        await self._until(lambda: self.query(expression), f"{expression} gives no data")

    async def until_fires(self, *alerts: str) -> None:
        async def firing() -> bool:
            found = (await self._get("alerts"))["alerts"]
            return set(alerts) <= {each["labels"]["alertname"] for each in found if each["state"] == "firing"}

        await self._until(firing, f"{alerts} do not fire")

    async def until_calm(self) -> None:
        """Wait until no alert fires, apart from those about the machine."""
        firing: set[str] = set()

        async def is_calm() -> bool:
            nonlocal firing
            found = (await self._get("alerts"))["alerts"]
            firing = {each["labels"]["alertname"] for each in found} - ABOUT_THE_MACHINE
            return not firing

        try:
            await self._until(is_calm, "alerts fire though all is well")
        except AssertionError as error:
            error.add_note(", ".join(sorted(firing)))
            raise

    async def _until(self, condition: Any, what: str) -> None:
        try:
            async with asyncio.timeout(DEADLINE_S):
                while not await condition():
                    await asyncio.sleep(0.2)
        except TimeoutError:
            raise AssertionError(what) from None

    async def _get(self, path: str, **parameters: str) -> Any:
        url = f"http://{self._address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        while True:
            try:
                answer = await asyncio.to_thread(lambda: urllib.request.urlopen(url, timeout=5).read())
            except (ConnectionError, urllib.error.URLError) as error:
                if isinstance(error, urllib.error.HTTPError) and error.code == 400:
                    raise AssertionError(f"{parameters}: {error.read().decode()}") from None
                await asyncio.sleep(0.1)  # it is starting
                continue
            return json.loads(answer)["data"]
