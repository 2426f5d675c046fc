"""Verifies a Kafka producer's transactional batches with the transaction host.

The coordinator fences outdated producers, and returns the producer epoch to store the batches under.
"""

# A partition's leader asks the coordinator before it appends a transaction's first batch, which ensures that
# the partition will get a marker. The returned *stored epoch* is new for every transaction, even if the
# client keeps its own epoch.
# The connection's later requests wait for the coordinator's response, so batches stay in order.

from __future__ import annotations

from collections.abc import Sequence

from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.transactions.host_calls import HostCalls, KafkaWriter
from streamkeep_common.errors import NotLeaderError


class VerifiedPartitions:
    """Remembers which partitions are known to be in a connection's latest transaction.

    This saves a call to the transaction host for each later batch of that transaction.
    """

    def __init__(self) -> None:
        self._writer: KafkaWriter | None = None
        self._stored_epoch = -1
        self._leader_epochs: dict[tuple[bytes, int], int] = {}
        """The verified partitions, each with its leader epoch at the time of the verification."""

    async def verify(self, hosts: HostCalls, writer: KafkaWriter, partitions: Sequence[Partition]) -> None:
        """Have the transaction host verify that the producer may write to these partitions.

        The call is skipped if they were all verified before and the transaction is still open in them. Raises
        StreamkeepError if the coordinator refuses or cannot be reached.
        """
        if all(self._is_open(writer, each) for each in partitions):
            return
        leader_epochs = {each.log.key: each.leader_epoch for each in partitions}
        stored_epoch = await hosts.register_kafka(writer, list(leader_epochs))
        if (writer, stored_epoch) != (self._writer, self._stored_epoch):
            self._writer, self._stored_epoch, self._leader_epochs = writer, stored_epoch, {}
        self._leader_epochs.update(leader_epochs)

    def stored_epoch(self, partition: Partition) -> int:
        """Return the producer epoch under which to store a transactional batch in this partition.

        The transaction host supplied that epoch when it confirmed that the partition is in the
        transaction. Raises NotLeaderError if the leader epoch has changed since then, because another leader
        may have written the transaction's marker in the meantime.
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
