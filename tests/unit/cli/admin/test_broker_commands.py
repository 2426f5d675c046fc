"""The broker commands over an admin that answers as told: words, shapes and exit codes."""

from __future__ import annotations

import json

import pytest

from streamctl.errors import ExitCode
from streamkeep_common.errors import (
    ReassignmentInProgressError,
    UnavailableError,
)
from streamkeep_common.limits import MAX_MOVES_PER_REQUEST
from streamkeep_proto.v1.broker_pb2 import ONLINE, READ_ONLY, LogDir
from streamkeep_proto.v1.coordinator_pb2 import BrokerInfo, PartitionInfo
from streamkeep_proto.v1.metadata_pb2 import SLOW_DISK, SetAside
from tests.unit.cli.fake_admin import FakeAdmin, fake_cluster, held, outcome, streamctl


def broker(
    number: int, *, replicas: int = 0, fenced: bool = False, draining: bool = False, rack: str = ""
) -> BrokerInfo:
    return BrokerInfo(
        broker_id=number,
        broker_epoch=4,
        address=f"host-{number}:7201",
        fenced=fenced,
        draining=draining,
        replicas=replicas,
        leaders=replicas // 2,
        rack=rack,
    )


@pytest.fixture
def admin(monkeypatch: pytest.MonkeyPatch) -> FakeAdmin:
    admin = FakeAdmin(brokers=[[broker(1, replicas=2), broker(2)]])
    fake_cluster(admin, monkeypatch)
    return admin


def test_brokers_are_listed_with_what_they_have(admin: FakeAdmin) -> None:
    admin.brokers = [[broker(1, replicas=6, rack="a"), broker(2, fenced=True, draining=True)]]
    first, second = json.loads(streamctl("broker", "list", "-o", "json").stdout)
    assert first == {
        "id": 1,
        "address": "host-1:7201",
        "state": "up",
        "draining": False,
        "rack": "a",
        "epoch": 4,
        "replicas": 6,
        "leaders": 3,
    }
    assert (second["state"], second["draining"], second["rack"]) == ("fenced", True, None)
    assert "fenced, draining" in streamctl("broker", "list").stdout


def test_a_broker_is_described_with_its_directories(admin: FakeAdmin) -> None:
    admin.dirs = [
        LogDir(path="/a", directory_id=b"a" * 16, state=ONLINE, free_bytes=2**30, replicas=[held(2**20)]),
        LogDir(path="/b", directory_id=b"b" * 16, state=READ_ONLY, reason="no space"),
    ]
    described = json.loads(streamctl("broker", "describe", "1", "-o", "json").stdout)
    assert [(each["path"], each["state"]) for each in described["log_dirs"]] == [
        ("/a", "online"),
        ("/b", "read-only"),
    ]
    assert described["log_dirs"][0]["used_bytes"] == 2**20
    shown = streamctl("broker", "describe", "1").stdout
    assert "1.0 GiB" in shown and "read-only: no space" in shown


def test_a_broker_that_does_not_answer_is_described_without_directories(admin: FakeAdmin) -> None:
    admin.dirs = UnavailableError("refused")
    result = streamctl("broker", "describe", "1")
    assert result.exit_code == 0 and "Could not get the broker's log directories" in result.stderr


@pytest.mark.parametrize("verb", ["describe", "drain", "undrain", "decommission"])
def test_a_broker_that_does_not_exist_is_exit_3(admin: FakeAdmin, verb: str) -> None:
    result = streamctl("broker", verb, "9")
    assert result.exit_code == ExitCode.NOT_FOUND and "registered brokers: 1, 2" in result.stderr
    assert not [each for each in admin.asked if each[0] != "empty"]


def holding(admin: FakeAdmin, *replicas: list[int]) -> FakeAdmin:
    """Give the topic `t` these partitions, whose moves complete as soon as they start."""
    admin.dirs = [LogDir(state=ONLINE)]
    admin.topics["t"] = [
        PartitionInfo(partition=at, leader=each[0], replicas=each, isr=each)
        for at, each in enumerate(replicas)
    ]
    record = admin.reassign_partitions

    async def reassign(targets, **options):
        outcomes = await record(targets, **options)
        for (_, at), target in targets.items():
            admin.topics["t"][at] = PartitionInfo(partition=at, leader=target[0], replicas=target, isr=target)
        admin.brokers = [[broker(1, fenced=admin.brokers[0][0].fenced), broker(2)]]
        return outcomes

    admin.reassign_partitions = reassign
    return admin


def test_a_dry_drain_shows_the_whole_plan_and_changes_nothing(admin: FakeAdmin) -> None:
    holding(admin, *[[1]] * (MAX_MOVES_PER_REQUEST + 1))
    result = streamctl("broker", "drain", "1", "--dry-run")
    assert result.exit_code == 0 and f"Would move {MAX_MOVES_PER_REQUEST + 1} partitions" in result.stderr
    assert admin.asked == []


def test_a_drain_marks_the_broker_moves_all_and_waits(admin: FakeAdmin) -> None:
    holding(admin, [1], [2])
    result = streamctl("broker", "drain", "1")
    assert result.exit_code == 0 and "Broker 1 is empty." in result.stderr
    assert [each[:2] for each in admin.asked] == [("drain", 1), ("reassign", {("t", 0): (2,)})]


def test_a_drain_without_waiting_begins_all_moves_and_tells_what_it_could_not(admin: FakeAdmin) -> None:
    holding(admin, *[[1]] * 200).outcomes = [
        [outcome(partition=1, error=ReassignmentInProgressError("moving"))]
    ]
    result = streamctl("broker", "drain", "1", "--no-wait")
    assert result.exit_code == ExitCode.FAILED
    assert "1 of 200 partitions cannot be moved; t:1: moving" in result.stderr
    assert len(admin.asked[-1][1]) == 200


@pytest.mark.parametrize("options", [[], ["--dry-run"]])
def test_a_broker_whose_replicas_have_nowhere_to_go_is_not_drained(
    admin: FakeAdmin, options: list[str]
) -> None:
    holding(admin, [1], [1, 2])
    result = streamctl("broker", "drain", "1", *options)
    assert result.exit_code == ExitCode.FAILED
    assert "1 of 2 partitions cannot be moved; t:1: no other live broker" in result.stderr
    assert admin.asked == []


def test_the_coordinator_moves_the_replicas_that_the_user_may_not_describe(admin: FakeAdmin) -> None:
    admin.hidden_partitions = 2
    admin.brokers = [[broker(1, replicas=2, draining=True)]] * 4 + [[broker(1)]]
    result = streamctl("broker", "drain", "1")
    assert result.exit_code == 0 and "their room is not checked" in result.stderr
    assert ("empty", 1, False) in admin.asked


def test_a_drain_gives_up_on_a_standstill(admin: FakeAdmin) -> None:
    admin.brokers = [[broker(1, replicas=2, draining=True)]]
    result = streamctl("broker", "drain", "1", "--timeout", "0.1")
    assert result.exit_code == ExitCode.UNAVAILABLE and "still has 2 replicas" in result.stderr


def test_a_drain_stops_when_its_broker_is_undrained(admin: FakeAdmin) -> None:
    result = streamctl("broker", "drain", "1")
    assert result.exit_code == ExitCode.FAILED and "was undrained" in result.stderr


def test_an_undrained_broker_may_get_replicas_again(admin: FakeAdmin) -> None:
    assert "would get" in streamctl("broker", "undrain", "1", "--dry-run").stderr
    assert streamctl("broker", "undrain", "1").exit_code == 0
    assert admin.asked == [("drain", 1, False, True), ("drain", 1, False, False)]


def test_a_decommissioned_broker_is_emptied_then_stopped_then_forgotten(admin: FakeAdmin) -> None:
    admin.brokers = [
        [broker(2)],
        [broker(2)],
        [broker(2)],
        [broker(2)],
        [broker(2)],
        [broker(2, fenced=True)],
    ]
    result = streamctl("broker", "decommission", "2", "--yes")
    assert result.exit_code == 0, result.stderr
    empty, stop = result.stderr.index("is empty"), result.stderr.index("Stop broker 2 now")
    assert empty < stop < result.stderr.index("has been removed from the cluster")
    assert admin.asked[-1] == ("remove", 2)


def test_a_broker_that_is_not_stopped_is_not_forgotten(admin: FakeAdmin) -> None:
    result = streamctl("broker", "decommission", "2", "--yes", "--timeout", "0.1")
    assert result.exit_code == ExitCode.UNAVAILABLE and "run this command again" in result.stderr
    assert "remove" not in [each[0] for each in admin.asked]


@pytest.mark.parametrize("command", [["drain"], ["drain", "--no-wait"], ["decommission", "--yes"]])
@pytest.mark.parametrize("options", [[], ["--dry-run"]])
@pytest.mark.parametrize("count", [0, 1])
def test_emptying_a_broker_prints_its_moves_as_json(
    admin: FakeAdmin, command: list[str], options: list[str], count: int
) -> None:
    holding(admin, *[[1]] * count).brokers = [[broker(1, fenced=True), broker(2)]]
    result = streamctl("broker", *command, "1", *options, "-o", "json")
    assert result.exit_code == 0, result.stderr
    assert [move["topic"] for move in json.loads(result.stdout)] == ["t"] * count


def test_a_broker_that_is_set_aside_says_so_but_stays_up_for_scripts(monkeypatch):
    sick = broker(2)
    sick.set_aside.CopyFrom(SetAside(cause=SLOW_DISK, reason="broker 2 has a slow disk", since_ms=7))
    fake_cluster(FakeAdmin(brokers=[[broker(1), sick]]), monkeypatch)
    assert "up, set aside" in streamctl("broker", "list").stdout
    assert "is set aside: broker 2 has a slow disk" in streamctl("broker", "describe", "2").stderr
    assert [each["state"] for each in json.loads(streamctl("broker", "list", "-o", "json").stdout)] == [
        "up"
    ] * 2
    assert json.loads(streamctl("cluster", "set-aside", "-o", "json").stdout)["brokers"] == [
        {"id": 2, "cause": "slow-disk", "reason": "broker 2 has a slow disk", "since_ms": 7}
    ]
