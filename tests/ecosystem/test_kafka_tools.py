"""Apache Kafka's own command-line tools against `streamctl dev`."""

import json
import re

import pytest

from tests.support.kafka.java import run_tool

pytestmark = pytest.mark.timeout(900)  # Each test starts several JVMs.


def streamctl(dev, arguments):
    return dev.shell(f".venv/bin/streamctl {arguments}")


def test_the_quickstart(kafka):
    lines = "This is my first event\nThis is my second event\n"

    assert "Created topic quickstart-events." in kafka("topics", "--create --topic quickstart-events")
    described = kafka("topics", "--describe --topic quickstart-events")
    assert re.search(r"PartitionCount: 6\s+ReplicationFactor: 3", described)
    assert len(re.findall(r"Leader: [123]\s+Replicas: \d,\d,\d\s+Isr: \d,\d,\d", described)) == 6
    kafka("console-producer", "--topic quickstart-events", stdin=lines)
    read = kafka("console-consumer", "--topic quickstart-events --from-beginning --max-messages 2")
    assert sorted(read.splitlines()) == lines.splitlines()


def test_topics_and_their_configs_are_managed(dev, kafka):
    kafka("topics", "--create --topic managed --partitions 1 --config cleanup.policy=compact")
    assert "already exists" in kafka("topics", "--create --topic managed", expect=1)
    kafka("topics", "--alter --topic managed --partitions 2")
    kafka("configs", "--topic managed --alter --add-config retention.ms=1000 --delete-config cleanup.policy")

    described = kafka("configs", "--topic managed --describe")
    assert re.findall(r"^ +(\S+=\S+)", described, re.MULTILINE) == ["retention.ms=1000"]
    directories = json.loads(kafka("log-dirs", "--describe --topic-list managed").splitlines()[-1])
    assert [len(broker["logDirs"][0]["partitions"]) for broker in directories["brokers"]] == [2, 2, 2]
    kafka("topics", "--delete --topic managed")
    assert "managed" not in streamctl(dev, "topic list")


def test_a_default_of_all_brokers_is_the_clusters_default(dev, kafka):
    everywhere = "--entity-type brokers --entity-default"
    kafka("configs", f"{everywhere} --alter --add-config log.retention.ms=2592000000")
    assert "log.retention.ms=2592000000" in kafka("configs", f"{everywhere} --describe")
    assert re.search(r"retention_ms +30d +cluster", streamctl(dev, "cluster defaults"))
    kafka("configs", f"{everywhere} --alter --delete-config log.retention.ms")


def test_replicas_are_reassigned_and_the_preferred_leader_is_elected(dev, kafka, tmp_path):
    def reassign(replicas):
        plan = {"version": 1, "partitions": [{"topic": "moved", "partition": 0, "replicas": replicas}]}
        (tmp_path / "plan.json").write_text(json.dumps(plan))
        option = f"--reassignment-json-file {tmp_path / 'plan.json'}"
        assert "Successfully started" in kafka(
            "reassign-partitions", f"--execute --throttle 1000000 {option}"
        )
        while "is completed" not in (verified := kafka("reassign-partitions", f"--verify {option}")):
            assert "still in progress" in verified

    kafka("topics", "--create --topic moved --replica-assignment 2")
    dev.shell("seq 3 | .venv/bin/streamctl produce moved")
    reassign([3, 1, 2])

    assert "No partition reassignments found" in kafka("reassign-partitions", "--list")
    elected = kafka("leader-election", "--election-type preferred --topic moved --partition 0")
    assert re.search("Successfully completed|Valid replica already elected", elected)
    assert re.search(r"Leader: 3\s+Replicas: 3,1,2\s", kafka("topics", "--describe --topic moved"))
    assert streamctl(dev, "consume moved -c 3").split() == ["1", "2", "3"]


def test_the_quorum_is_described(kafka):
    status = kafka("metadata-quorum", "describe --status")
    leader = re.search(r"LeaderId:\s+(\d+)", status)[1]

    assert f'"id": {leader}' in re.search("CurrentVoters:.*", status)[0]
    assert re.search(
        rf"^{leader}\s.*\sLeader", kafka("metadata-quorum", "describe --replication"), re.MULTILINE
    )


def test_users_and_quotas_are_managed(dev, kafka):
    kafka("configs", "--user alice --alter --add-config SCRAM-SHA-512=[iterations=8192,password=secret]")
    kafka("configs", "--user alice --alter --add-config producer_byte_rate=1048576")
    kafka("configs", "--client-defaults --alter --add-config consumer_byte_rate=1073741824")

    described = kafka("configs", "--entity-type users --describe")
    assert "SCRAM-SHA-512=iterations=8192" in described and "producer_byte_rate=1048576.0" in described
    assert "consumer_byte_rate" in kafka("configs", "--entity-type clients --describe")
    assert "alice" in streamctl(dev, "user list") and "User:alice" in streamctl(dev, "quota list")
    kafka("configs", "--user alice --alter --delete-config producer_byte_rate")
    kafka("configs", "--user alice --alter --delete-config SCRAM-SHA-512")
    kafka("configs", "--client-defaults --alter --delete-config consumer_byte_rate")
    assert "alice" not in kafka("configs", "--entity-type users --describe")


def test_a_groups_offsets_are_shown_reset_and_deleted(dev, kafka):
    streamctl(dev, "topic create counted --partitions 1")
    dev.shell("seq 10 | .venv/bin/streamctl produce counted")

    assert kafka("get-offsets", "--topic counted").split() == ["counted:0:10"]
    read = kafka("console-consumer", "--topic counted --group counters --from-beginning --max-messages 4")
    assert read.split() == ["1", "2", "3", "4"]
    assert re.search(
        r"counters +counted +0 +4 +10 +6", kafka("consumer-groups", "--describe --group counters")
    )
    kafka("consumer-groups", "--group counters --topic counted --reset-offsets --shift-by 3 --execute")
    assert streamctl(dev, "consume counted -g counters -c 3").split() == ["8", "9", "10"]
    assert "counters" in kafka("consumer-groups", "--list").split()
    assert "was successful" in kafka("consumer-groups", "--delete --group counters")


def test_the_transactional_copier_copies_exactly_once_and_its_transactional_id_is_described(dev, kafka):
    numbers = [str(each) for each in range(1, 101)]
    for topic in ("originals", "copies"):
        streamctl(dev, f"topic create {topic} --partitions 1")
    dev.shell("seq 100 | .venv/bin/streamctl produce originals")
    copying = "--input-topic originals --input-partition 0 --output-topic copies --transactional-id copier"
    options = "--consumer-group copiers --transaction-size 10 --enable-random-aborts"

    run_tool(
        "transactional-message-copier", "--broker-list", dev.kafka_bootstrap, *f"{copying} {options}".split()
    )

    reading = "--topic copies --from-beginning --isolation-level read_committed --max-messages 100"
    assert kafka("console-consumer", reading).split() == numbers
    assert re.search(
        r"copier\s.*\sCompleteCommit", kafka("transactions", "describe --transactional-id copier")
    )
