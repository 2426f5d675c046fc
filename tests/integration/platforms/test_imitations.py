"""The first commands on imitations of macOS and Windows. The real systems may differ in further ways."""

import subprocess
import sys
from pathlib import Path

import pytest

from streamkeep.testing import Cluster
from tests.support.cli.program import Streamctl, is_running
from tests.support.source import ROOT

pytestmark = pytest.mark.process

IMPORT_ALL = """
import importlib, pkgutil, streamctl, streamkeep
for package in (streamkeep, streamctl):
    for found in pkgutil.walk_packages(package.__path__, package.__name__ + "."):
        is_server = found.name in ("streamkeep.testing.in_process", "streamkeep.testing.life")
        is_program = found.name.endswith(("__main__", "checker_child"))
        if not (is_server or is_program or ".commands.server." in found.name):
            importlib.import_module(found.name)
"""
KIT = "from streamkeep.testing import Cluster\nwith Cluster(kafka=True) as cluster: cluster.topic()"


@pytest.fixture
def imitate(monkeypatch):
    return lambda system: monkeypatch.setenv("PYTHONPATH", str(Path(__file__).with_name(system)))


def test_the_demo_and_the_test_cluster_run_on_macos(tmp_path, imitate):
    imitate("macos")
    Streamctl(tmp_path).process("demo")
    subprocess.run([sys.executable, "-c", KIT], check=True)


def test_a_secured_development_cluster_runs_and_stops_on_macos(tmp_path, imitate):
    imitate("macos")
    streamctl = Streamctl(tmp_path).process
    small = ("--port-base", "0", "--coordinators", "1", "--brokers", "1")
    started = streamctl("dev", "--detach", "--secure", *small, "-o", "json").json
    try:
        streamctl("topic", "create", "events", "-p", "1")
        streamctl("dev", "status")
    finally:
        streamctl("dev", "stop")
    assert not any(is_running(process["pid"]) for process in started)


def test_every_module_of_the_clients_can_be_imported_on_windows(imitate):
    imitate("windows")
    subprocess.run([sys.executable, "-c", IMPORT_ALL], check=True)


def test_streamctl_is_a_client_on_windows_and_says_what_it_cannot_do(tmp_path, imitate):
    with Cluster(processes=True) as cluster:
        topic, streamctl = cluster.topic(), Streamctl(tmp_path).process
        imitate("windows")
        streamctl("context", "add", "local", cluster.bootstrap, "--use")
        streamctl("produce", topic, stdin=b"one\ntwo\n")
        assert streamctl("consume", topic, "--exit-at-end").out == b"one\ntwo\n"
        assert "WSL 2" in streamctl("dev", expect=1).err


def test_the_tests_of_the_sdk_pass_on_windows(imitate):
    command = subprocess.run(["make", "-n", "test-sdk"], cwd=ROOT, check=True, capture_output=True, text=True)
    folders = [word for word in command.stdout.split() if word.startswith("tests/")]
    assert folders
    imitate("windows")
    subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-m", "not process", *folders], cwd=ROOT, check=True
    )
