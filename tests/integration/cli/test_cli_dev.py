"""`streamctl dev` and the server commands: what is started can be seen, found again and ended."""

from __future__ import annotations

import json
import re
import signal
import socket
import subprocess
import tarfile
from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient

from streamkeep import blocking
from streamkeep.errors import TimedOutError, UnavailableError
from streamkeep_common.image import FEATURE_LEVELS
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_local.store import ClusterStore
from tests.support.cli.program import TIMEOUT_S, Streamctl, is_running, kill, servers_under
from tests.support.waiting import growing_timeouts

pytestmark = pytest.mark.process

OLD_DATA = Path(__file__).parents[2] / "compat" / "0.1.0-raised" / "data.tar.xz"
START = ("dev", "--coordinators", "1", "--brokers", "1", "--port-base", "0", "-o", "json")


def test_a_detached_cluster_is_found_again_and_ended(bare: Streamctl) -> None:
    starting = bare.process(*START, "--detach")
    assert "topic create flights" in starting.err and "--data-dir" not in starting.err, "it is the only one"
    started = starting.json
    status = bare("dev", "status", "-o", "json").json
    assert status == started
    assert "Kafka" not in starting.err and status[1]["kafka_address"] is None, "--port-base was given"
    assert [(process["role"], process["id"], process["state"]) for process in status] == [
        ("coordinator", 1, "running"),
        ("broker", 1, "running"),
    ]
    assert all(Path(process["data_dir"]).is_dir() for process in status)
    assert "already running" in bare(*START, "--detach", expect=1).err
    bare("dev", "stop")
    assert not any(is_running(process["pid"]) for process in status)
    ended = bare("dev", "status", "-o", "json", expect=3)
    assert ended.json == [] and "but its data is there; `streamctl dev` starts it again" in ended.err
    elsewhere = str(bare.home / "no where")
    never = bare("dev", "status", "--data-dir", elsewhere, expect=3).err
    assert f"no cluster was started in {elsewhere}: `streamctl dev --data-dir '{elsewhere}'` starts" in never
    assert "No cluster" in bare("dev", "stop").err


def test_fresh_replaces_a_running_cluster_and_deletes_only_its_data(bare: Streamctl) -> None:
    old = bare.process(*START, "--fresh", "--detach").json
    bare("topic", "create", "orders")
    (notes := Path(old[0]["data_dir"]).with_name("broker-notes")).mkdir()
    (topics := bare.home / "topics.toml").write_text("[topics.orders]\n")
    assert "--fresh" in bare(*START, "--fresh", "--topics", str(topics), "--dry-run", expect=2).err
    bare(*START, "--fresh", "--advertise", "0.0.0.0", expect=2)
    assert bare("topic", "list", "-o", "name").out == b"orders\n"

    new = bare.process(*START, "--fresh", "--detach").json

    assert not any(is_running(process["pid"]) for process in old)
    assert [each["address"] for each in new] == [each["address"] for each in old]
    assert bare("topic", "list", "-o", "json").json == [] and notes.exists()
    bare("dev", "stop")


def test_fresh_deletes_no_data_that_dev_did_not_write(bare: Streamctl) -> None:
    (data := bare.home / "servers" / "broker-1").mkdir(parents=True)
    refused = bare(*START, "--fresh", "--detach", "--data-dir", str(data.parent), expect=1)
    assert "nothing was deleted" in refused.err and data.exists()


def test_a_half_dead_cluster_says_what_to_do(bare: Streamctl) -> None:
    processes = bare.process(*START, "--detach").json
    kill(processes[1]["pid"])
    status = bare("dev", "status", "-o", "json", expect=10)
    assert [process["state"] for process in status.json] == ["running", "dead"]
    refused = bare(*START, "--detach", expect=1).err
    assert "partly running (exited: broker 1; running: coordinator 1" in refused and "dev stop" in refused
    bare("dev", "stop")
    again = bare.process(*START, "--detach").json
    assert again[0]["pid"] != processes[0]["pid"]
    bare("dev", "stop")


def test_of_two_clusters_the_one_that_commands_speak_to_is_ended(bare: Streamctl) -> None:
    first = bare.process(*START, "--detach", "--data-dir", str(bare.home / "first")).json
    second = bare.process(*START, "--detach", "--data-dir", str(bare.home / "second")).json
    assert "choose one with --data-dir" in bare("dev", "stop", expect=2).err
    bare("--bootstrap", second[0]["address"], "dev", "stop")
    assert not any(is_running(process["pid"]) for process in second)
    assert all(is_running(process["pid"]) for process in first)


def test_a_partition_without_a_leader_is_described_without_waiting_for_one(bare: Streamctl) -> None:
    _, broker = bare.process(*START, "--detach").json
    bare("topic", "create", "t", "--partitions", "1")
    kill(broker["pid"])
    clock = RealClock()
    deadline_s = clock.monotonic() + TIMEOUT_S
    while bare("cluster", "describe", "-o", "json").json["brokers"][0]["state"] == "up":
        assert clock.monotonic() < deadline_s
    topic = bare.process("topic", "describe", "t", "-o", "json", "--timeout", "3600").json
    assert [(p["leader"], p["high_watermark"]) for p in topic["partitions"]] == [(None, None)]
    bare("dev", "stop")


def test_ctrl_c_ends_a_cluster_in_the_foreground(bare: Streamctl) -> None:
    dev = bare.start(*START, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    assert dev.stderr is not None and dev.stdout is not None
    assert b"ready" in dev.stderr.readline()
    assert b"plaintext" in dev.stderr.readline()
    pids = [process["pid"] for process in bare("dev", "status", "-o", "json").json]
    dev.send_signal(signal.SIGINT)
    dev.communicate(timeout=TIMEOUT_S)
    assert dev.returncode == 0
    assert not any(map(is_running, pids))


def test_a_locked_directory_is_named(bare: Streamctl) -> None:
    data_dir = str(bare.home / "shared")
    options = ("--id", "1", "--listen", "127.0.0.1:0", "--data-dir", f"{data_dir}/coordinator-1")
    coordinator = bare.start("coordinator", "run", *options, stdout=subprocess.PIPE)
    try:
        assert coordinator.stdout is not None
        ready = json.loads(coordinator.stdout.readline())
        assert ready["ready"] == "coordinator" and ready["id"] == 1
        result = bare(*START, "--data-dir", data_dir, "--detach", expect=1)
        assert "coordinator 1 did not start: " in result.err and f"{data_dir}/coordinator-1" in result.err
    finally:
        coordinator.terminate()
        assert coordinator.wait(TIMEOUT_S) == 0
        assert coordinator.stdout is not None
        coordinator.stdout.close()


def test_a_directory_with_one_coordinator_keeps_to_it_and_to_its_ports(bare: Streamctl) -> None:
    first = bare.process(*START, "--detach").json
    bare("topic", "create", "kept", "--partitions", "1")
    bare("dev", "stop")
    again = bare.process("dev", "--brokers", "1", "--detach", "-o", "json")
    assert "this directory has data for only one" in again.err
    assert [process["address"] for process in again.json] == [process["address"] for process in first]
    assert [topic["name"] for topic in bare("topic", "list", "-o", "json").json] == ["kept"]
    bare("dev", "stop")


def test_a_cluster_of_an_earlier_release_is_raised_to_the_newest_level(bare: Streamctl) -> None:
    data_dir = bare.home / "old"
    with tarfile.open(OLD_DATA) as packed:
        packed.extraction_filter = getattr(tarfile, "data_filter", None)  # Debian 12's Python has none.
        packed.extractall(data_dir)
    started = bare.process(*START, "--data-dir", str(data_dir), "--kafka-port", "0", "--detach")
    newest = max(FEATURE_LEVELS)
    assert "Raised the cluster's feature level" in started.err and f"to {newest}." in started.err
    address = started.json[1]["kafka_address"]
    assert f"bootstrap.servers={address}." in started.err
    topics = AdminClient({"bootstrap.servers": address}).list_topics(timeout=TIMEOUT_S).topics
    assert topics.keys() >= {topic["name"] for topic in bare("topic", "list", "-o", "json").json} != set()
    bare("dev", "stop", "--data-dir", str(data_dir))


def test_a_kafka_port_that_is_in_use_does_not_fail_the_start(bare: Streamctl) -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        started = bare.process(*START, "--kafka-port", str(port), "--detach")
    assert f"Port {port} is in use, so the cluster started without the Kafka protocol" in started.err
    assert [(each["state"], each["kafka_address"]) for each in started.json] == [("running", None)] * 2
    bare("dev", "stop")


def test_the_demo_kills_a_leader_loses_no_departure_and_leaves_nothing(bare: Streamctl) -> None:
    result = bare.process("demo")
    assert "27,004 of 27,004 came through, each exactly once." in result.out.decode()
    assert re.search(
        r"broker \d was killed with -9\..*\nWrites resumed after \d+\.\d\d s", result.out.decode()
    )
    assert "UA             4637                    8.3" in result.out.decode()
    assert list(bare.home.iterdir()) == [] and servers_under(bare.home) == []


def test_the_demo_interrupted_leaves_nothing(bare: Streamctl) -> None:
    demo = bare.start("demo", stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    assert demo.stderr is not None
    assert b"ready" in demo.stderr.readline()
    demo.send_signal(signal.SIGINT)
    demo.communicate(timeout=TIMEOUT_S)
    assert demo.returncode == 130
    assert list(bare.home.iterdir()) == [] and servers_under(bare.home) == []


def test_a_cluster_on_another_address_has_its_topics_and_a_registry_that_commands_find(
    bare: Streamctl,
) -> None:
    (topics := bare.home / "topics.toml").write_text("[topics.orders]\npartitions = 2")
    options = ("--listen", "127.0.0.2", "--kafka-port", "0", "--registry-port", "0", "--topics", str(topics))
    started = bare.process(*START, *options, "--detach")
    _, broker = started.json
    url, (*_, registry) = broker["schema_registry"], ClusterStore(Path(broker["data_dir"]).parent).read()
    assert "Created topic 'orders'" in started.err and f"{url}." in started.err
    assert (
        bare("context", "show", "-o", "json").json["schema_registry"] == url == f"http://{registry.address}"
    )
    metadata = AdminClient({"bootstrap.servers": broker["kafka_address"]}).list_topics(timeout=TIMEOUT_S)
    assert (metadata.brokers[1].host, len(metadata.topics["orders"].partitions)) == ("127.0.0.2", 2)
    refused = bare("topic", "list", "-b", broker["kafka_address"], "--timeout", "1", expect=4).err
    assert f"{broker['kafka_address']} is the port for Kafka's clients" in " ".join(refused.split())
    for timeout_s in growing_timeouts(1):
        with (
            pytest.raises((UnavailableError, TimedOutError)) as failure,
            blocking.Admin(broker["kafka_address"], request_timeout_ms=timeout_s * 1_000) as admin,
        ):
            admin.list_topics()
        if isinstance(failure.value, UnavailableError):
            break
    assert "the port for Kafka's clients" in str(failure.value)
    assert [each["role"] for each in bare("dev", "stop", "-o", "json").json] == ["coordinator", "broker"]
    assert not is_running(registry.pid)


def test_a_dry_run_shows_what_the_topics_file_would_change_and_creates_nothing(bare: Streamctl) -> None:
    assert "needs --topics" in " ".join(bare(*START, "--dry-run", expect=2).err.split())
    (topics := bare.home / "topics.toml").write_text("[topics.orders]\npartitions = 2")
    started = bare.process(*START, "--topics", str(topics), "--dry-run", "--detach")
    assert "Would create topic 'orders'" in started.err
    assert bare("topic", "list", "-o", "json").json == []
    bare("dev", "stop")


def test_a_topics_file_that_the_cluster_refuses_leaves_nothing_running(bare: Streamctl) -> None:
    (topics := bare.home / "topics.toml").write_text("[topics.orders]\nreplication_factor = 3")
    assert "topic 'orders'" in bare.process(*START, "--topics", str(topics), "--detach", expect=1).err
    assert servers_under(bare.home) == []
