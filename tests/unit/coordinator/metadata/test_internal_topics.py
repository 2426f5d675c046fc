"""The topic in which hosts of groups keep their state is the cluster's own: made once, kept whole, never a
user's."""

from __future__ import annotations

from typing import Any

import pytest

from streamkeep_common.errors import (
    InternalTopicError,
    UnavailableError,
    from_proto,
)
from streamkeep_common.image import ClusterImage, apply
from streamkeep_common.topics import OFFSETS_TOPIC
from streamkeep_coordinator.metadata import Decision
from streamkeep_coordinator.metadata.change import alter_topic_settings
from streamkeep_coordinator.metadata.create import TopicDefaults, add_partitions, create_topics
from streamkeep_coordinator.metadata.deletion import delete_topics
from streamkeep_coordinator.metadata.internal_topics import (
    add_replicas,
    create_internal_topic,
    lacking_replicas,
)
from streamkeep_proto.v1.coordinator_pb2 import (
    AddPartitionsRequest,
    AlterTopicSettings,
    AlterTopicSettingsRequest,
    CreateTopicsRequest,
    DeleteTopicsRequest,
    NewTopic,
    PartitionCount,
)
from streamkeep_proto.v1.metadata_pb2 import (
    BrokerFencedRecord,
    BrokerRecord,
    FeatureLevelRecord,
    MetadataRecord,
)
from tests.unit.coordinator.metadata.layout import Layout


def cluster(brokers: int, level: int = 4) -> ClusterImage:
    records = [MetadataRecord(feature_level=FeatureLevelRecord(level=level))]
    return with_brokers(apply(ClusterImage(), records, 1)[0], 1, brokers)


def with_brokers(image: ClusterImage, first: int, last: int) -> ClusterImage:
    records = []
    for broker_id in range(first, last + 1):
        registration = BrokerRecord(
            broker_id=broker_id,
            broker_epoch=1,
            directory_ids=[bytes([broker_id]) * 16],
            min_feature_level=1,
            max_feature_level=5,
        )
        records.append(MetadataRecord(broker=registration))
        records.append(MetadataRecord(broker_fenced=BrokerFencedRecord(broker_id=broker_id, broker_epoch=1)))
    return apply(image, records, image.index + 1)[0]


def carry_out(image: ClusterImage, decision: Decision[Any]) -> ClusterImage:
    return apply(image, decision.records, image.index + 1)[0] if decision.records else image


def with_offsets_topic(image: ClusterImage) -> ClusterImage:
    return carry_out(
        image, create_internal_topic(image, name=OFFSETS_TOPIC, chosen_id=b"i" * 16, defaults=TopicDefaults())
    )


def create(image: ClusterImage, name: str) -> Decision[Any]:
    request = CreateTopicsRequest(topics=[NewTopic(name=name, partitions=1)])
    return create_topics(image, request, chosen_ids=[b"u" * 16], defaults=TopicDefaults())


@pytest.mark.parametrize(("brokers", "replicas"), [(1, 1), (2, 2), (3, 3), (5, 3)])
def test_it_has_50_partitions_and_as_many_replicas_as_brokers_up_to_3(brokers: int, replicas: int) -> None:
    topic = with_offsets_topic(cluster(brokers)).topic(OFFSETS_TOPIC)
    assert topic is not None and topic.internal
    assert (len(topic.partitions), topic.replication_factor) == (50, replicas)
    assert topic.settings["cleanup_policy"] == "compact"


def test_it_is_made_once() -> None:
    image = with_offsets_topic(cluster(1))
    assert with_offsets_topic(image) is image


def test_clients_can_neither_make_delete_nor_grow_it_nor_have_it_forget_by_age() -> None:
    image = cluster(1)
    errors = [create(image, OFFSETS_TOPIC).answer.outcomes[0].error]
    image = with_offsets_topic(image)
    errors.append(create(image, OFFSETS_TOPIC).answer.outcomes[0].error)
    errors.append(
        delete_topics(image, DeleteTopicsRequest(names=[OFFSETS_TOPIC]), now_ms=1).answer.outcomes[0].error
    )
    more = AddPartitionsRequest(topics=[PartitionCount(name=OFFSETS_TOPIC, partitions=60)])
    errors.append(add_partitions(image, more).answer.outcomes[0].error)
    for change in ({"set": {"cleanup_policy": "delete"}}, {"unset": ["cleanup_policy"]}):
        request = AlterTopicSettingsRequest(topics=[AlterTopicSettings(name=OFFSETS_TOPIC, **change)])
        errors.append(alter_topic_settings(image, request).answer.outcomes[0].error)
    assert [type(from_proto(error)) for error in errors] == [InternalTopicError] * 6


def test_without_a_live_broker_the_caller_is_told_to_retry() -> None:
    with pytest.raises(UnavailableError, match="at least one live broker"):
        with_offsets_topic(cluster(0))


def test_it_gets_more_replicas_when_more_brokers_have_joined() -> None:
    image = with_offsets_topic(cluster(1))
    assert lacking_replicas(image) is None
    image = with_brokers(image, 2, 4)
    topic = lacking_replicas(image)
    assert topic is not None
    image = carry_out(image, add_replicas(image, name=topic.name))
    assert {len(each.replicas) for each in image.topics[topic.topic_id].partitions} == {3}
    assert lacking_replicas(image) is None, "they are on their way"


@pytest.mark.parametrize(("replicas", "fenced"), [(2, 1), (2, 2), (2, 3), (3, 1), (3, 2)])
def test_adding_replicas_changes_nothing_if_brokers_were_fenced_meanwhile(replicas: int, fenced: int) -> None:
    image = with_brokers(with_offsets_topic(cluster(replicas)), replicas + 1, 3)
    for broker_id in range(1, fenced + 1):
        record = BrokerFencedRecord(broker_id=broker_id, broker_epoch=1, fenced=True)
        image, _ = apply(image, [MetadataRecord(broker_fenced=record)], image.index + 1)
    decision = add_replicas(image, name=OFFSETS_TOPIC)
    assert not decision.records
    assert not decision.answer.outcomes


def test_an_internal_topic_can_be_created_when_every_disk_is_full() -> None:
    image, records = cluster(3), []
    for broker in image.brokers.values():
        records.append(MetadataRecord(broker=broker.registration))
        records[-1].broker.full_directory_ids.extend(broker.directory_ids)
    image = apply(image, records, image.index + 1)[0]
    decision = create_internal_topic(image, name=OFFSETS_TOPIC, chosen_id=b"o" * 16, defaults=TopicDefaults())
    assert carry_out(image, decision).topic(OFFSETS_TOPIC).replication_factor == 3


def test_the_shards_of_one_machine_do_not_count_as_more_machines() -> None:
    site = Layout(0)
    site.write(MetadataRecord(feature_level=FeatureLevelRecord(level=4)))
    for broker_id in (1, 1001, 2001, 2):
        site.register(broker_id, rack="rack")
        site.fence(broker_id, fenced=False)
        site.image = with_offsets_topic(site.image)
        assert (lacking_replicas(site.image) is not None) == (broker_id == 2)


def test_emptying_a_broker_drops_only_spare_replicas_that_no_broker_can_take() -> None:
    site = Layout(0)
    site.write(MetadataRecord(feature_level=FeatureLevelRecord(level=4)))
    for broker_id in (1, 1001, 2):
        site.register(broker_id, rack="rack")
        site.fence(broker_id, fenced=False)
    site.image = with_offsets_topic(site.image)
    site.topic("t", [1, 1001, 2])
    site.register(2, rack="rack", draining=True)
    assert [each.topic for each in site.empty(2) if each.HasField("error")] == ["t"]
    assert not [each for each in site.empty(1001) if each.HasField("error")]
    assert (site.partition().replicas, site.partition(OFFSETS_TOPIC).replicas) == ((1, 2), (1,))
