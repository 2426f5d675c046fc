"""The script that changes the number of brokers, with a kubectl that only writes down what it is told."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from tests.unit.deploy.manifests import K8S

KUBECTL = """#!/bin/sh
echo "$*" >>"$LOG"
case "$*" in
  *"get services"*) for pod in ${SERVED:-}; do echo "$pod"; done ;;
  *jsonpath*) echo 5 ;;
  *"broker drain $FAILS_AT"*) echo "nothing is moved" >&2; exit 1 ;;
esac
"""


@pytest.fixture
def log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (tmp_path / "kubectl").write_text(KUBECTL)
    (tmp_path / "kubectl").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("LOG", str(tmp_path / "log"))
    monkeypatch.setenv("FAILS_AT", "none")
    return tmp_path / "log"


def scale(*arguments: str) -> int:
    return subprocess.run([K8S / "scale-brokers.sh", *arguments], capture_output=True, check=False).returncode


def commands(log: Path) -> list[str]:
    """Those that change something."""
    words = ("drain", "scale", "decommission", "rebalance")
    return [line for line in log.read_text().splitlines() if any(word in line.split() for word in words)]


def test_brokers_are_emptied_before_their_pods_go(log: Path) -> None:
    assert scale("3", "mine") == 0
    ours = "--namespace mine"
    streamctl = f"{ours} exec coordinator-1 --container coordinator -- streamctl"
    assert commands(log) == [
        f"{streamctl} broker drain 5",
        f"{streamctl} broker drain 4",
        f"{ours} scale statefulset broker --replicas 3",
        f"{streamctl} broker decommission 5 --yes",
        f"{streamctl} broker decommission 4 --yes",
        f"{streamctl} cluster rebalance --yes",
    ]


def test_no_pod_goes_whose_broker_cannot_be_emptied(log: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FAILS_AT", "4")
    assert scale("3") == 1
    assert not [line for line in commands(log) if "scale" in line.split()]


def test_more_are_started_and_then_given_their_share(log: Path) -> None:
    assert scale("7") == 0
    streamctl = "--namespace streamkeep exec coordinator-1 --container coordinator -- streamctl"
    assert commands(log) == [
        "--namespace streamkeep scale statefulset broker --replicas 7",
        f"{streamctl} cluster rebalance --yes",
    ]


def test_the_new_number_is_protected_from_the_next_apply(log):
    done = subprocess.run([K8S / "scale-brokers.sh", "7"], capture_output=True, text=True, check=True)
    assert "replicas: [{name: broker, count: 7}]" in done.stdout
    verb, _, policy = next(each for each in log.read_text().splitlines() if "apply" in each).split(maxsplit=2)
    assert verb == "apply" and "kind: ValidatingAdmissionPolicy" in Path(policy).read_text()


@pytest.mark.parametrize(("number", "is_refused"), [("3", False), ("6", False), ("7", True), ("10", True)])
def test_no_broker_is_added_that_outside_clients_could_not_reach(log, monkeypatch, number, is_refused):
    monkeypatch.setenv("SERVED", " ".join(f"broker-{each}" for each in (1, 2, 3, 4, 5, 6, 10)))
    assert scale(number) == is_refused
    assert (not commands(log)) == is_refused


@pytest.mark.parametrize("number", ["0", "-1", "many", ""])
def test_what_is_no_number_of_brokers_changes_nothing(log: Path, number: str) -> None:
    assert scale(number) == 2
    assert not log.exists()
