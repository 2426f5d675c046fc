"""Finds the epoch under which a Kafka producer's transactional batches are stored.

A partition's leader asks the transaction's host before it appends a transaction's first batch. The host
fences an outdated producer, makes sure that the partition will get a marker, and answers with the stored
epoch. The connection's later requests wait meanwhile, so batches stay in order.
"""

from __future__ import annotations

from collections.abc import Sequence

from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.transactions.host_calls import HostCalls, KafkaWriter
from streamkeep_common.errors import NotLeaderError


class VerifiedPartitions:
    """Remembers which partitions the host has confirmed for the latest transaction on one connection."""

    def __init__(self) -> None:
        self._writer: KafkaWriter | None = None
        self._stored_epoch = -1
        self._leader_epochs: dict[tuple[bytes, int], int] = {}
        """The leader epoch of each partition at the time when the host was asked about it."""

    async def verify(self, hosts: HostCalls, writer: KafkaWriter, partitions: Sequence[Partition]) -> None:
        """Ask the host about these partitions, unless the producer's transaction is open in all of them.

        Raises StreamkeepError if the host refuses or cannot be reached.
        """
        if all(self._is_open(writer, each) for each in partitions):
            return
        leader_epochs = {each.log.key: each.leader_epoch for each in partitions}
        stored_epoch = await hosts.register_kafka(writer, list(leader_epochs))
        if (writer, stored_epoch) != (self._writer, self._stored_epoch):
            self._writer, self._stored_epoch, self._leader_epochs = writer, stored_epoch, {}
        self._leader_epochs.update(leader_epochs)

    def stored_epoch(self, partition: Partition) -> int:
        """Return the epoch under which to store a batch in a partition that was just verified.

        Raises NotLeaderError if the partition has had an election since, during which the transaction may
        have ended.
        """
        if self._leader_epochs.get(partition.log.key) != partition.leader_epoch:
            raise NotLeaderError(f"the leader of {partition.name} changed while the batch was waiting")
        return self._stored_epoch

    def _is_open(self, writer: KafkaWriter, partition: Partition) -> bool:
        return (
            writer == self._writer
            and self._leader_epochs.get(partition.log.key) == partition.leader_epoch
            and partition.log.transactions.is_open(writer.producer_id, self._stored_epoch)
        )
