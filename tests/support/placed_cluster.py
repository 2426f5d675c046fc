"""Cluster metadata that the coordinator's own commands change, and in which every copy completes at once."""

from __future__ import annotations

from collections import Counter

from streamctl.commands.rebalance.layout import Partition
from streamctl.commands.rebalance.planner import plan
from streamkeep_common.balance import survey
from streamkeep_common.image import MAX_FEATURE_LEVEL, ClusterImage, apply
from streamkeep_common.limits import MAX_MOVES_PER_REQUEST
from streamkeep_common.topics import OFFSETS_TOPIC
from streamkeep_coordinator.metadata import internal_topics
from streamkeep_coordinator.metadata.create import TopicDefaults, create_topics
from streamkeep_coordinator.metadata.partition_changes import placement_record
from streamkeep_coordinator.metadata.placement.drain import drain_broker
from streamkeep_coordinator.metadata.placement.growth import can_grow, grow_topics
from streamkeep_coordinator.metadata.placement.plans import reassign_partitions, repair_racks
from streamkeep_proto.v1 import coordinator_pb2 as api
from streamkeep_proto.v1.metadata_pb2 import (
    BrokerFencedRecord,
    BrokerRecord,
    FeatureLevelRecord,
    MetadataRecord,
)
from tests.support.metadata_records import directory_id


class PlacedCluster:
    def __init__(self, racks=()):
        self.image = ClusterImage()
        self.sizes = {}
        self._write([MetadataRecord(feature_level=FeatureLevelRecord(level=MAX_FEATURE_LEVEL))])
        for rack in racks:
            self.add(rack)

    def _write(self, records):
        self.image = apply(self.image, records, self.image.index + 1)[0]

    def _carry_out(self, decision):
        errors = [each.error for each in getattr(decision.answer, "outcomes", ()) if each.HasField("error")]
        assert not errors
        self._write(decision.records)
        self._write([_completed(each) for _, each in self._all() if each.is_moving])
        return decision.answer

    def _all(self):
        return [(topic.name, each) for topic in self.image.topics.values() for each in topic.partitions]

    @property
    def partitions(self):
        return [
            Partition(name, each.partition, each.replicas, self.sizes.get((name, each.partition), 0))
            for name, each in self._all()
        ]

    @property
    def members(self):
        return [each.broker_id for each in self.image.brokers.values() if not each.draining]

    def add(self, rack, number=None, boot_id=""):
        number = number or len(self.image.brokers) + 1
        record = BrokerRecord(
            broker_id=number, broker_epoch=1, rack=rack, boot_id=boot_id, directory_ids=[directory_id(number)]
        )
        self._write([MetadataRecord(broker=record)])
        self.fence(number, fenced=False)

    def fence(self, number, *, fenced=True):
        """Only placement sees this: the broker's partitions keep their leaders."""
        record = BrokerFencedRecord(broker_id=number, broker_epoch=1, fenced=fenced)
        self._write([MetadataRecord(broker_fenced=record)])

    def create(self, partitions, replicas):
        name = f"topic-{len(self.image.topics)}"
        request = api.CreateTopicsRequest(
            topics=[api.NewTopic(name=name, partitions=partitions, replication_factor=replicas)]
        )
        self._carry_out(create_topics(self.image, request, chosen_ids=[b"t" * 16], defaults=TopicDefaults()))
        return name

    def use_a_group(self):
        create = internal_topics.create_internal_topic
        self._carry_out(create(self.image, name=OFFSETS_TOPIC, chosen_id=b"o" * 16, defaults=TopicDefaults()))

    def keep_up_internal_topics(self):
        while topic := internal_topics.lacking_replicas(self.image):
            self._carry_out(internal_topics.add_replicas(self.image, name=topic.name))
        while topic := internal_topics.crowding_a_rack(self.image):
            self._carry_out(repair_racks(self.image, name=topic.name))

    def keep_up_growing_topics(self):
        while can_grow(self.image):
            self._carry_out(grow_topics(self.image))

    def drain(self, number):
        self._carry_out(drain_broker(self.image, api.DrainBrokerRequest(broker_id=number, draining=True)))
        request = api.ReassignPartitionsRequest(empty_broker=api.EmptyBrokerPlan(broker_id=number))
        while self._carry_out(reassign_partitions(self.image, request)).outcomes:
            pass

    def plan(self):
        return plan(self.image.brokers.values(), self.partitions)

    def rebalance(self):
        moves = self.plan()
        targets = [api.PartitionTarget(topic=p.topic, partition=p.number, replicas=to) for p, to, _ in moves]
        for start in range(0, len(targets), MAX_MOVES_PER_REQUEST):
            explicit = api.ExplicitPlan(partitions=targets[start : start + MAX_MOVES_PER_REQUEST])
            self._carry_out(reassign_partitions(self.image, api.ReassignPartitionsRequest(explicit=explicit)))
        return moves

    def survey(self):
        return survey(self.image.brokers.values(), Counter(each.replicas for each in self.partitions))


def _completed(partition):
    target = partition.target_replicas
    return placement_record(
        partition._replace(
            replicas=target,
            directory_ids=partition.directory_ids[: len(target)],
            isr=target,
            leader=target[0],
            leader_epoch=partition.leader_epoch + 1,
            partition_epoch=partition.partition_epoch + 1,
            adding_replicas=(),
            removing_replicas=(),
        )
    )
