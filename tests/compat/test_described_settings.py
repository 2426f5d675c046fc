"""A program may write back all the settings that it has read, also before the feature level is raised.

Those that a newer release has added are then among them.
"""

import pytest
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from streamkeep import blocking
from streamkeep_common.image import MIN_FEATURE_LEVEL
from tests.support.kafka.cluster import InProcessKafkaCluster
from tests.support.waiting import DEADLINE_S


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr("streamkeep_coordinator.metadata.cluster.MAX_FEATURE_LEVEL", MIN_FEATURE_LEVEL)
    with InProcessKafkaCluster() as cluster:
        cluster.create_topic("orders", partitions=1)
        yield cluster


def configs_of(kafka, kind, name):
    (described,) = kafka.describe_configs([ConfigResource(kind, name)]).values()
    return {key: entry.value for key, entry in described.result(DEADLINE_S).items()}


def test_the_sdk_copies_all_settings_of_a_topic(cluster):
    with blocking.Admin(cluster.bootstrap) as admin:
        assert admin.describe_cluster().feature_level == MIN_FEATURE_LEVEL
        settings = {each.name: each.value for each in admin.describe_topic("orders").settings}
        admin.create_topic("copy", partitions=1, settings=settings)
        admin.alter_topic_settings("orders", set=settings)
        for name in ("copy", "orders"):
            described = admin.describe_topic(name).settings
            assert {each.name: each.value for each in described} == settings


def test_a_kafka_client_copies_all_configs_of_a_topic(cluster):
    kafka = AdminClient({"bootstrap.servers": cluster.kafka_address})
    configs = configs_of(kafka, "topic", "orders")
    kafka.create_topics([NewTopic("copy", 1, config=configs)])["copy"].result(DEADLINE_S)
    assert configs_of(kafka, "topic", "copy") == configs


@pytest.mark.parametrize(("kind", "name"), [("topic", "orders"), ("group", "couriers")])
def test_a_kafka_client_writes_back_all_configs(cluster, kind, name):
    kafka = AdminClient({"bootstrap.servers": cluster.kafka_address})
    configs = configs_of(kafka, kind, name)
    entries = [ConfigEntry(*each, incremental_operation=AlterConfigOpType.SET) for each in configs.items()]
    resource = ConfigResource(kind, name, incremental_configs=entries)
    kafka.incremental_alter_configs([resource])[resource].result(DEADLINE_S)
    assert configs_of(kafka, kind, name) == configs
