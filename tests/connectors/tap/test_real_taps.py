"""A Singer tap and an Airbyte source from PyPI. Once installed into .servers/, neither uses the network."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from streamkeep.connect import Unavailable
from streamkeep.connect.testing import check, run_once
from streamkeep.testing import Cluster

SERVERS = Path(__file__).parents[3] / ".servers"
pytestmark = pytest.mark.timeout(600)  # the first run installs them
UV = Path(sys.executable).with_name("uv")


def installed(requirement, program):
    environment = SERVERS / program
    if not (environment / "bin" / program).exists():
        subprocess.run([sys.executable, "-m", "venv", "--without-pip", environment], check=True)
        subprocess.run([UV, "pip", "install", "-q", "--no-cache", "-p", environment, requirement], check=True)
    return str(environment / "bin" / program)


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as started:
        yield started.aio


async def test_a_singer_tap_goes_on_from_its_state(cluster, tmp_path):
    config = {
        "command": installed("tap-jsonfile==0.1.2", "tap-jsonfile"),
        "settings": {"paths": [f"{tmp_path}/*.json"]},
        "on_second_copy": "append",  # It keeps a state, but declares no cursor.
    }
    definition = {"name": "json", "connector": "tap", "config": config}
    for first in (0, 100):
        (tmp_path / f"{first}.json").write_text(json.dumps([{"n": n} for n in range(first, first + 100)]))
        await run_once(cluster.bootstrap, definition)
    assert [json.loads(each.value)["n"] for each in await cluster.records("json.records")] == list(range(200))
    with pytest.raises(Unavailable, match="paths"):
        await check(cluster.bootstrap, definition | {"config": config | {"settings": {}}})


async def test_an_airbyte_source_goes_on_from_its_state(cluster):
    config = {
        "command": installed("airbyte-source-faker==7.2.1", "source-faker"),
        "protocol": "airbyte",
        "streams": ["users"],
        "settings": {
            "count": 50,
            "seed": 1,
            "records_per_slice": 10,
            "parallelism": 1,
            "always_updated": False,
        },
        "environment": {"DO_NOT_TRACK": "1"},
    }
    definition = {"name": "fake", "connector": "tap", "config": config}
    await check(cluster.bootstrap, definition)
    for _ in range(2):
        await run_once(cluster.bootstrap, definition)
        assert [int(each.key) for each in await cluster.records("fake.users")] == list(range(1, 51))
    with pytest.raises(Unavailable, match="many"):
        await check(cluster.bootstrap, definition | {"config": config | {"settings": {"count": "many"}}})
