"""Builds the requests of a transactional producer, for tests that decide when each of them is sent."""

from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from streamkeep_broker.kafka.records.batches import TRANSACTIONAL, pack_batch
from streamkeep_broker.kafka.wire import group_offsets, producers, records, transactions
from streamkeep_broker.kafka.wire.errors import ErrorCode
from tests.support.kafka.requests import batch_header, encode_row, leaves


class Request(NamedTuple):
    """The arguments of `RawClient.call`."""

    api: Any
    body: Any
    version: int


def first_error(response):
    """Return the first error code anywhere in a response, or NONE."""
    codes = (value for name, value in leaves(response) if name.endswith("error_code"))
    return ErrorCode(next(filter(None, codes), 0))


@dataclass(frozen=True)
class Session:
    """A producer's id and epoch under a transactional id. `protocol` is the transaction protocol, 1 or 2."""

    transactional_id: str
    protocol: int
    producer_id: int = -1
    epoch: int = -1

    def after(self, response):
        """Return the session with the id and epoch of an InitProducerId or EndTxn response, if it has any."""
        if response.producer_id < 0:
            return self
        return replace(self, producer_id=response.producer_id, epoch=response.producer_epoch)

    def init(self, timeout_ms=60_000):
        body = producers.InitProducerIdRequest(transaction_timeout_ms=timeout_ms, **self._identity())
        return Request(producers.INIT_PRODUCER_ID, body, 4)

    def add_partitions(self, *partitions):
        body = transactions.AddPartitionsToTxnRequest(
            **{f"v3_and_below_{name}": value for name, value in self._identity().items()},
            v3_and_below_topics=[
                transactions.AddPartitionsToTxnTopic(name=topic, partitions=[index])
                for topic, index in partitions
            ],
        )
        return Request(transactions.ADD_PARTITIONS_TO_TXN, body, 3)

    def add_offsets(self, group):
        body = transactions.AddOffsetsToTxnRequest(group_id=group, **self._identity())
        return Request(transactions.ADD_OFFSETS_TO_TXN, body, 3)

    def produce(self, partition, sequence, *values):
        """Return a request with one batch, in which each record's key equals its value."""
        header = batch_header(len(values), TRANSACTIONAL)._replace(
            producer_id=self.producer_id, producer_epoch=self.epoch, base_sequence=sequence
        )
        rows = b"".join(encode_row(delta, value, value) for delta, value in enumerate(values))
        item = records.PartitionProduceData(index=partition[1], records=pack_batch(0, -1, header, rows))
        body = records.ProduceRequest(
            transactional_id=self.transactional_id,
            acks=-1,
            timeout_ms=30_000,
            topic_data=[records.TopicProduceData(name=partition[0], partition_data=[item])],
        )
        return Request(records.PRODUCE, body, 11 if self.protocol == 1 else 12)

    def commit_offset(self, group, partition, offset, **member):
        item = group_offsets.TxnOffsetCommitRequestPartition(
            partition_index=partition[1], committed_offset=offset
        )
        topics = [group_offsets.TxnOffsetCommitRequestTopic(name=partition[0], partitions=[item])]
        body = group_offsets.TxnOffsetCommitRequest(
            group_id=group, topics=topics, **self._identity(), **member
        )
        return Request(group_offsets.TXN_OFFSET_COMMIT, body, 4 if self.protocol == 1 else 5)

    def end(self, *, commit):
        body = transactions.EndTxnRequest(committed=commit, **self._identity())
        return Request(transactions.END_TXN, body, 4 if self.protocol == 1 else 5)

    def _identity(self):
        return {
            "transactional_id": self.transactional_id,
            "producer_id": self.producer_id,
            "producer_epoch": self.epoch,
        }
