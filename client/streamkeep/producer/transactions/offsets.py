"""Tracks the consumers whose records a producer's transactions process, and the offsets that one transaction
commits for each of them.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import TYPE_CHECKING, Protocol
from weakref import WeakKeyDictionary

from streamkeep.groups.offsets import CommittedOffset, topic_offsets, with_topic_name
from streamkeep.groups.unfinished import UNFINISHED
from streamkeep.producer.transactions.session import TransactionSession
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import UnknownTopicError

if TYPE_CHECKING:
    from streamkeep.consumer.group.uncommitted import Uncommitted
    from streamkeep.consumer.member import Member
    from streamkeep.groups.membership import GroupMember
    from streamkeep_proto.v1.queues_pb2 import OffsetRanges

_UNRELATED_OPEN = (
    "another producer of this process began a transaction after this consumer had returned records that are "
    "now being committed, and has not ended it. If they were its input and it never commits, their results "
    "are lost. Pass the consumer to transaction(consumer), and close a producer before you replace it"
)


class TransactionJobs(ABC):
    """The jobs of a work queue that a transaction processes. The commit acknowledges them, as it would commit
    a consumer's offsets.
    """

    @abstractmethod
    def _join_transaction(self) -> GroupMember:
        """Attach these jobs to a transaction, and return the queue member that holds them. Raises ValueError
        if a job has already been acknowledged, retried, rejected or released.
        """

    @abstractmethod
    def _stage(self) -> OffsetRanges:
        """Return the offsets of these queue jobs, and mark them to be acknowledged by the transaction's
        commit. Raises LeaseLostError if this worker no longer holds all of them.
        """

    @abstractmethod
    def _transaction_ended(self, failure: BaseException | None) -> None:
        """Called when the transaction has ended. `failure` is None if it committed, and otherwise the error
        with which it failed or its outcome became unknown.
        """


class _AnyConsumer(Protocol):
    """An asyncio or blocking `Consumer`."""

    @property
    def member(self) -> Member: ...


def input_of(given: _AnyConsumer | TransactionJobs | None) -> Member | TransactionJobs | None:
    """Convert the `consumer` argument of `begin_transaction` to its internal form: a consumer becomes its
    `Member`, and work queue jobs and None are returned unchanged.
    """
    if given is None or isinstance(given, TransactionJobs):
        return given
    if not hasattr(given, "member"):
        raise TypeError(
            f"a transaction takes a Consumer, or the Jobs that QueueConsumer.take returns, not a "
            f"{type(given).__name__}"
        )
    return given.member


class NamedConsumers:
    """The consumers that have been passed to any transaction of one producer. An abort rewinds all of them to
    their first uncommitted records.
    """

    def __init__(self, transactional_id: str) -> None:
        self._id = transactional_id
        self._consumers: WeakKeyDictionary[Member, None] = WeakKeyDictionary()

    def add(self, consumer: Member, *, is_late: bool = False) -> None:
        """Add a consumer, and check whether it has read past the input of an earlier abort. `is_late` says
        that the transaction has already begun.
        """
        if consumer.commits is not None and not consumer.is_closed:
            uncommitted, positions = consumer.commits.uncommitted, consumer.commits.positions()
            previous = uncommitted.transactional_id
            left_open = UNFINISHED.of(previous).open if previous and previous != self._id else -1
            if consumer not in self._consumers:
                # If nothing was read meanwhile, the two transactions may be nested, and both commit.
                if left_open >= 0 and positions and positions != uncommitted.named_at:
                    uncommitted.missed_abort()
                self._check_first_use(consumer, uncommitted, is_late=is_late)
            if uncommitted.missed is None and uncommitted.were_read_before(left_open):
                consumer.warn_once(_UNRELATED_OPEN)
            uncommitted.transactional_id, uncommitted.named_at = self._id, positions
        self._consumers[consumer] = None

    def _check_first_use(self, consumer: Member, uncommitted: Uncommitted, *, is_late: bool) -> None:
        """Look for earlier transactions that may have had the records of a consumer without naming it."""
        unfinished = UNFINISHED.of(self._id)
        if not uncommitted.is_stranded:  # Records whose transaction never began may be tried again.
            # A program that names its consumer late may have given them to a producer with any id.
            aborted = max(unfinished.aborted, UNFINISHED.last_abort)
            uncommitted.missed_abort(aborted if is_late else max(unfinished))
        left_open = UNFINISHED.last_open(besides=self._id)
        if is_late and uncommitted.missed is None and uncommitted.were_read_before(left_open):
            consumer.warn_once(_UNRELATED_OPEN)

    def committed(self) -> None:
        UNFINISHED.committed(self._id)

    def rewind(self) -> None:
        """Rewind all consumers to their first uncommitted records, after a transaction was aborted."""
        UNFINISHED.aborted(self._id)
        for consumer in list(self._consumers):
            consumer.rewind()

    def rewind_later(self) -> None:
        """Make the next transaction abort if the consumers used with this producer hold uncommitted records.
        That abort rewinds them.
        """
        # Called when `begin_transaction` is interrupted while the previous transaction is still ending.
        # Rewinding now is impossible: the right offsets depend on whether that transaction commits.
        UNFINISHED.aborted(self._id)
        for consumer in list(self._consumers):
            if consumer.commits is not None:
                consumer.commits.uncommitted.missed_abort()

    def could_not_begin(self) -> None:
        """Record that a transaction failed to begin. The consumers used with this producer will reread their
        uncommitted records, unless another transaction begins before they read.
        """
        UNFINISHED.aborted(self._id)
        for consumer in list(self._consumers):
            consumer.rewind_on_next_read()

    def began(self) -> None:
        UNFINISHED.began(self._id)
        for consumer in self._consumers:
            if consumer.commits is not None:
                consumer.commits.uncommitted.is_stranded = False


class TransactionOffsets:
    """The offsets that one transaction commits for one consumer. They are collected while the transaction is
    open, and sent to the group host just before the commit.
    """

    def __init__(self, consumer: Member, *, began_s: float) -> None:
        self.consumer = consumer
        self._commits = consumer.join_transaction()
        self.identity = consumer.identity()
        self._began_s = began_s
        self._offsets: dict[TopicPartition, CommittedOffset] | None = None
        self._chosen: list[TopicPartition] = []
        self._covers_positions = False

    def add(self, given: Mapping[TopicPartition, CommittedOffset] | None) -> None:
        """Add the `given` offsets to the transaction. None adds the current positions of its consumer."""
        self._offsets = {**(self._offsets or {}), **self.consumer.claim_offsets(given)}
        self.identity = self.consumer.identity()
        if given is None:
            self._covers_positions = True
        else:
            self._chosen = list(dict.fromkeys([*self._chosen, *given]))

    def close(self) -> None:
        """Finalize the offsets just before the commit. If the application has chosen none, use the consumer's
        current positions.
        """
        if self._offsets is None:
            self.add(None)

    async def stage(self, session: TransactionSession) -> None:
        """Send the transaction's offsets to the group host. Raises if a rebalance may have let another
        member process the same records.
        """
        # Check only after sending, to avoid a race: once the offsets are pending, a partition's next owner
        # waits for the transaction's outcome.
        if self._offsets:
            topic_ids = await self.consumer.ids_of_read_topics(self._offsets)
            try:
                await session.stage(self.identity, topic_offsets(self._offsets, topic_ids))
            except UnknownTopicError as error:
                raise with_topic_name(error, topic_ids) from None
        uncommitted = self._commits.uncommitted
        conflict = uncommitted.missed or (uncommitted.conflict if self._covers_positions else None)
        conflict = conflict or uncommitted.conflict_in(self._chosen, since_s=self._began_s)
        if conflict is not None:
            raise conflict.with_traceback(None)

    def commit_sent(self) -> None:
        self._commits.uncommitted.is_in_doubt = True

    def ended(self, *, is_committed: bool) -> None:
        self._commits.uncommitted.is_in_doubt = False
        if is_committed:
            self._commits.committed_in_transaction(self._offsets or {})
        self.consumer.release_claims()
