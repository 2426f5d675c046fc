"""While nobody leads, nothing is done to a copy that may be the last whole one."""

from __future__ import annotations

from collections.abc import Sequence
from unittest.mock import Mock

import pytest

from streamkeep_coordinator.metadata.brokers import fence_broker, unfence_broker
from streamkeep_coordinator.metadata.leadership.alter_partitions import alter_partitions
from streamkeep_coordinator.metadata.leadership.election_kinds import ElectionKind, elections
from streamkeep_coordinator.metadata.leadership.replica_reports import report_replicas
from streamkeep_coordinator.metadata.placement.relocation import relocate_replicas
from streamkeep_coordinator.metadata.registration import register_broker
from streamkeep_coordinator.state_machine import MetadataMachine
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.coordinator_pb2 import (
    AlterPartition,
    AlterPartitionsRequest,
    InSyncMember,
    RegisterBroker,
    ReplicaReport,
    ReportReplicasRequest,
)
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord, SettingRecord
from tests.unit.coordinator.metadata.layout import Layout, directory


class Brokers(Layout):
    """Brokers that come and go by the real commands."""

    def epoch(self, broker_id: int) -> int:
        return self.image.brokers[broker_id].broker_epoch

    def down(self, broker_id: int) -> None:
        self.commit(fence_broker(self.image, broker_id, self.epoch(broker_id)))

    def up(self, broker_id: int) -> None:
        self.commit(unfence_broker(self.image, broker_id, self.epoch(broker_id)))

    def start(self, broker_id: int, directories: Sequence[bytes], *, incarnation: int) -> None:
        request = RegisterBroker(
            broker_id=broker_id,
            incarnation_id=bytes([incarnation]) * 16,
            address="host:1",
            directory_ids=directories,
            min_feature_level=1,
            max_feature_level=3,
            boot_id="boot",
        )
        self.commit(register_broker(self.image, request))
        self.commit(relocate_replicas(self.image, broker_id, self.epoch(broker_id)))
        self.up(broker_id)

    def propose(self, *members: int) -> None:
        partition = self.partition()
        proposal = AlterPartition(
            topic_id=partition.topic_id,
            partition=0,
            leader_epoch=partition.leader_epoch,
            partition_epoch=partition.partition_epoch,
            isr=[InSyncMember(broker_id=each, broker_epoch=self.epoch(each)) for each in members],
        )
        request = AlterPartitionsRequest(
            broker_id=partition.leader, broker_epoch=self.epoch(partition.leader), partitions=[proposal]
        )
        self.commit(alter_partitions(self.image, request))


def test_a_disk_that_is_not_mounted_keeps_its_replica_while_nobody_leads() -> None:
    cluster = Brokers(2, directories=2)
    cluster.topic("t", [1, 2])
    cluster.down(2)
    cluster.down(1)
    cluster.start(1, [directory(1, 2)], incarnation=1)
    assert cluster.partition().directory_of(1) == directory(1, 1)
    cluster.start(1, [directory(1, 1), directory(1, 2)], incarnation=2)
    assert cluster.partition().directory_of(1) == directory(1, 1)


def test_it_gets_another_place_once_somebody_leads() -> None:
    cluster = Brokers(2, directories=2)
    cluster.topic("t", [1, 2])
    cluster.down(2)
    cluster.down(1)
    cluster.start(1, [directory(1, 2)], incarnation=1)
    cluster.up(2)
    assert cluster.partition().leader == 2
    assert cluster.partition().directory_of(1) == directory(1, 2)


def test_a_cancel_does_not_drop_the_only_copy_that_is_left() -> None:
    cluster = Brokers(3)
    cluster.topic("t", [1], min_isr=1)
    cluster.move([2])
    cluster.down(1)
    (refused,) = cluster.cancel()
    assert refused.error.code == errors_pb2.INVALID_REPLICA_ASSIGNMENT


def test_no_copy_is_dropped_for_another_directory_while_nobody_leads() -> None:
    cluster = Brokers(2, directories=2)
    cluster.topic("t", [1, 2], min_isr=1)
    cluster.propose(1)
    cluster.down(1)
    outcome = cluster.move([1, 2], directories=[directory(1, 1), directory(2, 2)])
    assert outcome is not None and outcome.HasField("error")
    assert cluster.partition().directory_of(2) == directory(2, 1)


def test_a_damaged_leader_is_not_told_to_drop_what_it_leads_with() -> None:
    cluster = Brokers(2)
    cluster.topic("t", [1, 2])
    partition = cluster.partition()
    unclean = SettingRecord(topic_id=partition.topic_id, name="unclean_leader_election", value="on")
    cluster.write(MetadataRecord(setting=unclean))
    cluster.down(2)
    partition = cluster.partition()
    report = ReplicaReport(
        topic_id=partition.topic_id, partition=0, partition_epoch=partition.partition_epoch, damaged=True
    )
    request = ReportReplicasRequest(broker_id=1, broker_epoch=cluster.epoch(1), replicas=[report])
    answer = cluster.commit(report_replicas(cluster.image, request))
    assert not answer.outcomes[0].may_copy_anew
    assert cluster.partition().elr == (2,)


def test_an_emptied_replica_does_not_lead_only_because_it_was_the_last_in_sync() -> None:
    """The others may lack a moment, and would drop all to follow it."""
    cluster = Brokers(3)
    cluster.topic("t", [1, 2, 3], min_isr=1)
    cluster.propose(1)
    partition = cluster.partition()
    report = ReplicaReport(
        topic_id=partition.topic_id, partition=0, partition_epoch=partition.partition_epoch, damaged=True
    )
    for left, leader in ((7, 1), (0, 0)):
        report.log_end_offset = left
        request = ReportReplicasRequest(broker_id=1, broker_epoch=cluster.epoch(1), replicas=[report])
        answer = cluster.commit(report_replicas(cluster.image, request))
        assert answer.outcomes[0].may_copy_anew == (not left)
        assert cluster.partition().leader == leader
    assert cluster.partition().last_members == (1, 2, 3)


class Elections(Brokers):
    """A cluster that remembers the kinds of the elections in its latest log entry."""

    def write(self, *records: MetadataRecord) -> None:
        before = self.image
        super().write(*records)
        self.elected = list(elections(before, self.image, records))
        self.last_write = before, records
        self.kinds = [each.kind for each in self.elected]

    def fill_disk(self, broker_id: int) -> None:
        self.register(broker_id, full_directory_ids=[directory(broker_id)])
        self.fence(broker_id, fenced=False)


@pytest.mark.parametrize("is_full", [False, True])
@pytest.mark.parametrize(
    ("is_elr_offline", "leader", "kind"), [(True, 3, ElectionKind.UNCLEAN), (False, 2, ElectionKind.ELIGIBLE)]
)
def test_replacing_a_damaged_leader_from_outside_the_isr_is_not_a_clean_election(
    is_full: bool, is_elr_offline: bool, leader: int, kind: ElectionKind
) -> None:
    cluster = Elections(3)
    cluster.topic("t", [3, 2, 1])  # an unclean election prefers the first replica
    topic_id = cluster.partition().topic_id
    unclean = SettingRecord(topic_id=topic_id, name="unclean_leader_election", value="on")
    cluster.write(MetadataRecord(setting=unclean))
    cluster.stand([1], elr=[2])
    cluster.fence(2, fenced=is_elr_offline)
    if is_full:
        cluster.fill_disk(1)
    epoch = cluster.partition().partition_epoch
    report = ReplicaReport(topic_id=topic_id, partition=0, partition_epoch=epoch, damaged=True)
    request = ReportReplicasRequest(broker_id=1, broker_epoch=cluster.epoch(1), replicas=[report])
    cluster.commit(report_replicas(cluster.image, request))
    assert (cluster.partition().leader, cluster.kinds) == (leader, [kind])


@pytest.mark.parametrize("min_isr", [1, 2])
@pytest.mark.parametrize("reason", ["full disk", "reassignment"])
def test_a_handover_to_a_replica_that_has_just_caught_up_is_a_clean_election(
    reason: str, min_isr: int
) -> None:
    cluster = Elections(3)
    with_room = [2, 3][:min_isr] if reason == "full disk" else [2]
    cluster.topic("t", [1, *with_room], min_isr=min_isr)
    cluster.stand([1])
    if reason == "full disk":
        cluster.fill_disk(1)
        cluster.propose(1, *with_room)
    else:
        cluster.move([2, 3])
        cluster.propose(1, 2, 3)
    assert (cluster.partition().leader, cluster.kinds) == (2, [ElectionKind.CLEAN])


@pytest.mark.parametrize(
    ("replicas", "durability", "is_return"),
    [([1], "fsync", True), ([1], "os", False), ([1, 2], "fsync", False)],
)
def test_only_a_sole_flushed_replica_counts_as_returning_after_a_late_mount(
    replicas: list[int], durability: str, is_return: bool, caplog: pytest.LogCaptureFixture
) -> None:
    cluster = Elections(2)
    cluster.topic("t", replicas, min_isr=1)
    topic_id = cluster.partition().topic_id
    for name, value in {"durability": durability, "unclean_leader_election": "on"}.items():
        cluster.write(MetadataRecord(setting=SettingRecord(topic_id=topic_id, name=name, value=value)))
    cluster.down(2)
    for incarnation, found in enumerate([directory(1, 2), directory(1)], start=1):
        cluster.down(1)
        cluster.start(1, [found], incarnation=incarnation)
    assert [(each.kind, each.is_return) for each in cluster.elected] == [(ElectionKind.UNCLEAN, is_return)]
    before, records = cluster.last_write
    images = Mock(committed=cluster.image)
    machine = MetadataMachine(images, Mock(), Mock(), on_commit=Mock(), on_activate=Mock(), on_elected=Mock())
    machine._report_elections(before, Mock(records=records))
    assert caplog.messages[-1].startswith("acknowledged records may be lost")
    assert caplog.records[-1].levelname == ("WARNING" if is_return else "ERROR")
