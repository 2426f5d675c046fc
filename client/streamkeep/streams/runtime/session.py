"""Restores tasks, writes their output and commits, for as long as a process stays in its consumer group."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, ExitStack, closing, contextmanager
from typing import NamedTuple

from streamkeep._cluster.client import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.consumer.consumer import Consumer
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.offsets import confirmed_ends
from streamkeep.producer.delivery import UNKNOWN_OFFSET, Deliveries, last_of
from streamkeep.producer.producer import Producer, RelayProducer, close_quietly
from streamkeep.streams.engine.context import Environment, Write
from streamkeep.streams.engine.offset_metadata import amended
from streamkeep.streams.engine.state.store import Backend
from streamkeep.streams.engine.step import STATEFUL, Role
from streamkeep.streams.engine.task import Commit, TaskSpec
from streamkeep.streams.errors import StateError
from streamkeep.streams.runtime.deployment import Deployment
from streamkeep.streams.runtime.input_gaps import read_history
from streamkeep.streams.runtime.loading import restore
from streamkeep.streams.runtime.offset_copies import OffsetCopies
from streamkeep.streams.runtime.polling import Polled, join, poll
from streamkeep.streams.runtime.rebuild import Rebuild
from streamkeep.streams.runtime.repartition_marks import RepartitionMarks
from streamkeep.streams.runtime.source_watch import SourceWatch
from streamkeep.streams.runtime.state_directory import StateDirectory
from streamkeep.streams.runtime.state_marks import StateMarks, differs_from_copies, separation_error
from streamkeep.streams.topology.reset_plan import WHOLE_TABLE
from streamkeep.streams.warning_codes import WarningCode, warn
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import StreamkeepError, TransactionAbortedError
from streamkeep_common.limits import MAX_OFFSET_METADATA_BYTES
from streamkeep_common.tasks import cancel_and_wait, start_task

_logger = get_logger(__name__)

_PURGE_INTERVAL_S = 10.0
_PROBE_TIMEOUT_MS = 250
_CLOSE_TIMEOUT_MS = 1_000


class Restored(NamedTuple):
    """The restored stores and the input offsets from which a task starts."""

    backends: dict[str, Backend]
    offsets: dict[TopicPartition, CommittedOffset]
    is_committed: bool


class Session:
    """One period of membership in the consumer group, during which a process restores and runs its tasks.

    After a recoverable error, a new session starts from the last commit.
    """

    # State and offsets are committed in one transaction, even with the at-least-once guarantee. Otherwise a
    # crash could count records twice or reopen a closed window. The transaction also fences a task's old
    # owner.

    def __init__(
        self, client: Client, deployment: Deployment, environment: Environment, directory: StateDirectory
    ) -> None:
        self.client = client
        self.deployment = deployment
        self.environment = environment
        options, steps = environment.options, deployment.layout.graph.steps
        self._consumer = Consumer(
            client,
            group=options.name,
            client_id=deployment.client_id,
            session_timeout_ms=options.session_timeout_ms,
            max_processing_ms=None,
            null_headers=True,
        )
        self.member = self._consumer.member
        self.member.warns_of_deletions = False
        for step in steps:
            if step.role is Role.SOURCE:
                self.member.schemas.add(step.key.serializer, step.value.serializer, topic=step.topic)
        self._plain = RelayProducer(client)
        self._transactional: Producer | None = None
        is_stateful = any(step.role in STATEFUL for step in steps)
        self._marks = StateMarks(client, deployment.added) if is_stateful else None
        if options.guarantee == "exactly_once" or is_stateful:
            # The group fences a process that has lost its tasks, so the id need not outlive the session.
            self._transactional = RelayProducer(
                client, transactional_id=f"{options.name}-{client.rng.randbytes(8).hex()}"
            )
        self.directory = directory
        self._copies = OffsetCopies(client, options.name)
        self._unacknowledged: list[Deliveries] = []
        self._restoring: dict[TaskSpec, asyncio.Task[Restored]] = {}
        self._repartitions = RepartitionMarks(client, deployment, self._copies)
        self._rebuild = Rebuild(client, deployment.layout, deployment.about, self.member, self._copies)
        self._sources = SourceWatch(client, deployment.layout.graph, environment)
        self._consumed: dict[TopicPartition, int] = {}
        self._resources = AsyncExitStack()
        self._advertised_as = ""

    async def start(self) -> None:
        self._resources.push_async_callback(self.member.close)
        for producer in filter(None, (self._plain, self._transactional)):
            self._resources.push_async_callback(close_quietly, producer, timeout_ms=_CLOSE_TIMEOUT_MS)
            await producer.start()
        self._resources.push_async_callback(cancel_and_wait, start_task(self._purge_regularly()))
        await join(self.member, self.deployment.layout.tied)
        await self.deployment.check_members(self.client.clock)

    async def advertise(self) -> None:
        """Publish this process's address, if it has one, under its current member id."""
        address, member_id = self.environment.options.address, self.member.identity().member_id
        if address is not None and member_id != self._advertised_as:
            await self.deployment.registry.advertise(member_id, address)
            self._advertised_as = member_id

    async def close(self) -> None:
        async with self._resources:
            await self.restore_only(())

    async def poll(self, wanted: Collection[TopicPartition], timeout_s: float) -> Polled:
        with self._rebuild.explaining_loss():
            polled = await poll(self.member, wanted, timeout_s)
        await self._sources.read(self.member, polled, wanted)
        return polled

    # --- restoring ---

    async def restore_only(self, specs: Sequence[TaskSpec]) -> dict[TaskSpec, Restored]:
        """Start restoring the state of these tasks in the background, and cancel the restores of any other
        tasks. Return the tasks whose restore has finished. The caller becomes responsible for closing their
        stores.
        """
        for spec in [each for each in self._restoring if each not in specs]:
            (abandoned,) = await cancel_and_wait(self._restoring.pop(spec))
            if isinstance(abandoned, Restored):
                for backend in abandoned.backends.values():
                    backend.close()
        for spec in specs:
            if spec not in self._restoring:
                self._copies.expire()
                self._restoring[spec] = start_task(self._restore(spec))
        ready = {spec: task.result() for spec, task in self._restoring.items() if task.done()}
        for spec in ready:
            del self._restoring[spec]
        return ready

    async def _restore(self, spec: TaskSpec) -> Restored:
        # Fetch the committed offsets first, which waits for the previous owner's transaction to end. Its
        # changelog records are then below the high watermarks, but maybe not below the last stable offsets.
        committed = await self.member.committed(spec.inputs)
        offsets = await self._copies.fill(committed)
        ends = await confirmed_ends(self.client, spec.changelogs)
        await self._check_belongs(spec, committed, offsets, ends)
        await self._repartitions.begin()
        with ExitStack() as opened:
            backends = {}
            for each, end in ends.items():
                topic = await self.client.metadata.topic(each.topic, timeout_s=self.client.request_timeout_s)
                backends[each] = opened.enter_context(
                    closing(self.directory.open(each, topic.topic_id, end, topic.mirror.last_cut_version))
                )
            await restore(self.client, backends, ends, self.environment.metrics)
            has_state = any(backend.offset for backend in backends.values())
            if has_state and not offsets and not await self._has_new_input(spec):
                raise StateError(
                    f"{spec.changelogs[0]} has state, but the input topics or their offsets were deleted",
                    advice=f"Records would be counted twice. "
                    f"Start over: streamctl streams reset {self.environment.options.name}",
                )
            starts = await self.deployment.first_offsets(self.member, sorted({*spec.inputs} - {*offsets}))
            offsets |= await self._rebuild.with_lead_in(starts)
            offsets |= await self._expired_tables(spec, offsets, backends)
            self._rebuild.begin(offsets)
            await self._sources.begin(offsets, unread=starts)
            for each, start in offsets.items():
                self.member.start_at(each, start.offset)
            opened.pop_all()
        by_topic = {each.topic: backend for each, backend in backends.items()}
        # Even an idle task must replace marks that an earlier release left out or an operator overruled.
        is_committed = all(committed.values()) and not self._repartitions.topics
        return Restored(by_topic, offsets, is_committed)

    async def _expired_tables(
        self,
        spec: TaskSpec,
        offsets: Mapping[TopicPartition, CommittedOffset],
        backends: Mapping[TopicPartition, Backend],
    ) -> dict[TopicPartition, CommittedOffset]:
        """Return the beginnings of the added or reset tables whose former offsets retention has passed."""
        unfilled = [
            TopicPartition(step.inputs[0].topic, spec.partition)
            for step in spec.steps
            if step.role is Role.TABLE
            and step.topic in self.deployment.added
            and not backends[TopicPartition(step.topic, spec.partition)].offset
        ]
        moved = {}
        for each in unfilled:
            (history,) = await read_history(self.client, [each], WHOLE_TABLE)
            if history.gaps_from(offsets[each].offset):
                warn(
                    _logger,
                    WarningCode.INPUT_DELETED,
                    "the table of %s lacks the deleted records below offset %d",
                    each,
                    history.start,
                )
                moved[each] = offsets[each]._replace(offset=history.start)
        return moved

    async def _has_new_input(self, spec: TaskSpec) -> bool:
        """Return whether a task can lack offsets because a deployment has replaced its repartition topic."""
        is_added = any(each.topic in self.deployment.added for each in spec.inputs)
        return is_added and bool(await self._copies.all(wait=False))

    async def _check_belongs(
        self,
        spec: TaskSpec,
        committed: Mapping[TopicPartition, CommittedOffset | None],
        offsets: Mapping[TopicPartition, CommittedOffset],
        ends: Mapping[TopicPartition, int],
    ) -> None:
        """Raise StateError unless the task's offsets were committed together with the state that there is."""
        if self._marks is None:
            return
        why = await self._marks.begin(spec, offsets, ends)
        own = {each: at for each, at in committed.items() if at is not None}
        if own and differs_from_copies(own, await self._copies.read(own, wait=False)):
            why = differs_from_copies(own, await self._copies.read(own)) or why
        # If the offsets have moved, another process has the task, and the group fences this one.
        if why and await self.member.committed(spec.inputs) == committed:
            raise separation_error(self.environment.options.name, why)

    # --- writing ---

    async def write_ahead(self, writes: Iterable[Write]) -> None:
        """Send output records immediately, outside any transaction, as the at-least-once guarantee allows.
        The next commit waits until they are acknowledged.
        """
        self._unacknowledged += [await self._send(self._plain, write) for write in writes]

    async def commit(self, commit: Commit) -> list[int]:
        """Commit output records, state changes and offsets.

        For each state store that changed, return the changelog offset after its changes. That offset is 0 for
        in-memory stores, which do not track it.
        """
        commit.offsets = self._fitted(self._sources.marked(commit.offsets))
        if self._transactional is None:
            await self.write_ahead(commit.writes)
        while self._unacknowledged:
            await self._unacknowledged.pop()
        if self._transactional is None:
            await self._consumer.commit(commit.offsets)
            await (await self._send(self._plain, self._copies.as_write(commit.offsets)))
            return []
        async with self._transactional.transaction(self._consumer) as transaction:
            with _raising_cause_of_abort():
                state = [await self._send(self._transactional, change.as_write()) for change in commit.state]
                others = [await self._send(self._transactional, write) for write in commit.writes]
                ends = [await self._end_of(sent) for sent in state]
                written = {change.changelog: end for change, end in zip(commit.state, ends, strict=True)}
                repartitioned = {
                    TopicPartition(write.topic, write.partition): await self._end_of(sent)
                    for write, sent in zip(commit.writes, others, strict=True)
                    if write.topic in self._repartitions.topics and write.partition is not None
                }
                marks = await self._repartitions.marks(repartitioned)
                offsets = self._fitted(
                    commit.offsets if self._marks is None else self._marks.marked(commit.offsets, written)
                )
                transaction.commit_offsets(self._consumer, offsets)
                others.append(await self._send(self._transactional, self._copies.as_write(offsets, marks)))
                for sent in others:
                    await sent
        self._consumed |= {
            each: at.offset for each, at in commit.offsets.items() if each.topic in self._repartitions.topics
        }
        return [0] * len(state) if self.environment.options.store == "memory" else ends

    def _fitted(
        self, offsets: Mapping[TopicPartition, CommittedOffset]
    ) -> dict[TopicPartition, CommittedOffset]:
        """Leave the digests of the joins' own functions out of metadata that is too large, as with dozens of
        joins in one task. Those joins then keep their results, so a changed program needs consent. A table's
        aggregate cannot do without them, because queries wait for them.
        """
        fitted, steps = dict(offsets), self.deployment.layout.graph.steps
        for each, at in offsets.items():
            is_too_large = len(at.metadata.encode()) > MAX_OFFSET_METADATA_BYTES
            if is_too_large and all(step.role is not Role.GROUP for step in steps):
                fitted[each] = amended(at, code={})
        return fitted

    async def _end_of(self, sent: Deliveries) -> int:
        """Wait for records of one partition to be acknowledged, and return an offset after them."""
        await sent
        last = await last_of(sent)
        if last.offset != UNKNOWN_OFFSET:
            return last.offset + 1
        partition = TopicPartition(last.topic, last.partition)
        return (await confirmed_ends(self.client, [partition]))[partition]

    async def _send(self, producer: Producer, write: Write) -> Deliveries:
        await self.deployment.chosen_topics.ensure(write.topic)
        self.deployment.retention.check(write, self.client.clock.now_ms())
        return await producer.send_many(
            write.topic,
            write.values,
            keys=write.keys,
            headers=write.headers,
            timestamps_ms=write.times,
            partition=write.partition,
        )

    # --- requests that must not delay processing ---

    async def probe_ends(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """Return the high watermarks of the partitions whose leaders respond promptly."""
        admin = ClusterAdmin(self.client, request_timeout_ms=_PROBE_TIMEOUT_MS)
        listed = await admin.list_offsets(dict.fromkeys(partitions, "latest"))
        return {each: answer.offset for each, answer in listed.succeeded.items()}

    async def purge(self) -> None:
        """Delete the processed records from repartition topics. A failed deletion is retried by the next
        call."""
        consumed, self._consumed = self._consumed, {}
        admin = ClusterAdmin(self.client, request_timeout_ms=_CLOSE_TIMEOUT_MS)
        for each, error in (await admin.delete_records(consumed)).failed.items():
            _logger.info("the processed records of %s were not deleted: %s", each, error)
            self._consumed.setdefault(each, consumed[each])

    async def _purge_regularly(self) -> None:
        while True:
            await self.client.clock.sleep(_PURGE_INTERVAL_S)
            await self.purge()


@contextmanager
def _raising_cause_of_abort() -> Iterator[None]:
    """Within the block, replace a TransactionAbortedError with the error that caused the abort, such as a
    rejected record. The application retries aborted transactions, so it would otherwise retry that record
    forever.
    """
    try:
        yield
    except TransactionAbortedError as error:
        if isinstance(error.__cause__, StreamkeepError):
            raise error.__cause__ from None
        raise
