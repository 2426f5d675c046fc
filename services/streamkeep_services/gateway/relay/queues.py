"""A worker of a queue whose jobs are run by a remote client."""

from __future__ import annotations

import math
from collections.abc import Sequence
from functools import partial
from itertools import groupby, islice

from streamkeep._cluster.client import Client
from streamkeep.consumer.decoding import BatchDecoder
from streamkeep.consumer.options import MAX_PROCESSING_MS
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.queues.consumer import FLUSH_S
from streamkeep.queues.jobs import AnyJob, Verdict, raw_job, state_of
from streamkeep.queues.member import UNSTARTED_S, QueueMember
from streamkeep.queues.options import QueueOptions
from streamkeep.serializers import BYTES
from streamkeep_common.errors import LeaseLostError
from streamkeep_common.limits import KIB, MIB
from streamkeep_common.queues import DEFAULT_MAX_FAILURES, DEFAULT_MAX_LOSSES, queue_definition
from streamkeep_services.gateway.relay.budget import MemoryBudget, Share
from streamkeep_services.gateway.relay.fetcher import decoded_bytes
from streamkeep_services.gateway.relay.members import Handout, Pending, Relay

MAX_UNACKED_BYTES = 8 * MIB
_UNSTARTED_BYTES = 256 * KIB


class QueueRelay(Relay):
    """Keeps each job until it has an outcome, because it may become a dead letter.

    While the budget is full, the client gets one job at a time. `QueueConsumer` describes the options.
    """

    def __init__(
        self,
        client: Client,
        budget: MemoryBudget,
        topic: str,
        *,
        queue: str,
        order: str | None = None,
        delay_ms: int | None = None,
        dead_letters: str | None = None,
        max_failures: int = DEFAULT_MAX_FAILURES,
        max_losses: int = DEFAULT_MAX_LOSSES,
        backoff_ms: int = 1_000,
        max_backoff_ms: int = 300_000,
        max_unacked: int = 1,
        max_processing_ms: int = MAX_PROCESSING_MS,
        client_id: str = "",
    ) -> None:
        super().__init__(client, max_unacked, max_processing_ms)
        options = QueueOptions(
            max_failures=max_failures,
            max_losses=max_losses,
            backoff_ms=backoff_ms,
            max_backoff_ms=max_backoff_ms,
            max_processing_ms=None,
            close_timeout_ms=0,
            session_timeout_ms=None,
            client_id=client_id,
        )
        definition = queue_definition(queue, topic, order=order, delay_ms=delay_ms, dead_letters=dead_letters)
        self._member = QueueMember(
            client,
            queue,
            definition,
            options,
            BatchDecoder(BYTES, BYTES),
            max_unstarted_bytes=_UNSTARTED_BYTES,
        )
        self._member.on_jobs_lost, self._member.gathers_outcomes = self._on_jobs_lost, True
        self._capacity = 0
        self._taken_s = math.inf
        """When `take` last returned jobs, or infinite while it waits for some."""
        self._budget, self._held = budget, Share(budget, "jobs")
        self._jobs: dict[int, tuple[AnyJob, int]] = {}
        """Each unacknowledged job, and its part of its handout's bytes."""
        self._has_lost_jobs = False

    async def join(self) -> None:
        await self._member.join()

    def settle(self, ack_ids: Sequence[int], verdict: Verdict) -> None:
        """Like `ack`, but with any outcome, such as `Retry`, `Postpone` or `Reject`. The first one counts."""
        self._check(ack_ids)
        self._apply_acks()
        self._settle(ack_ids, verdict)

    def _acknowledge(self, ack_ids: Sequence[int]) -> None:
        self._settle(ack_ids, "acknowledged")

    def _settle(self, ack_ids: Sequence[int], verdict: Verdict) -> None:
        self._forget(ack_ids)
        settled = [self._jobs.pop(ack_id) for ack_id in ack_ids if ack_id in self._jobs]
        for job, _ in settled:
            self._member.apply(job, verdict)
        self._held.resize(self._held.size_bytes - sum(size_bytes for _, size_bytes in settled))

    def stop(self) -> None:
        super().stop()
        self._member.stop()

    async def flush(self) -> None:
        await self._maintain()
        await self._member.flush(FLUSH_S)
        await self._maintain()
        if self._member.has_unstored_outcomes:
            raise LeaseLostError(f"queue '{self._member.queue}' has not confirmed the last outcomes")

    async def close(self, *, is_lost: bool = False) -> None:
        self._apply_acks()
        if is_lost:
            for job, _ in self._jobs.values():
                self._member.abandon(job)
        self._jobs.clear()
        self._held.resize(0)
        await self._member.leave(None, FLUSH_S)

    def _began_s(self, oldest: Pending) -> float:
        return oldest.since_s

    def _room(self) -> int:
        if self._held.size_bytes < MAX_UNACKED_BYTES and self._budget.has_room("jobs"):
            return super()._room()
        return 0 if self._jobs else 1

    async def _take(self, count: int) -> list[Handout]:
        self._taken_s = math.inf
        await self._maintain()
        if self._member.started_count > len(self._jobs):  # Dead letters must not pile up.
            await self._member.flush(FLUSH_S)
            return []
        self._ask(self._room())
        if not await self._member.wait_for_jobs():
            self._member.raise_failure()
        jobs = list(islice(iter(partial(self._member.next_job, self._clock.monotonic()), None), count))
        for job in jobs:  # It stays held, which is all that counts toward the capacity.
            self._member.handler_ended(job)
        handouts = [self._hand_out(list(it)) for _, it in groupby(jobs, lambda job: state_of(job).lease.raw)]
        self._taken_s = self._clock.monotonic()
        self._ask(self._room())
        return handouts

    def _ask(self, room: int) -> None:
        """Ask for as many jobs as the client may have. A fast client's are prefetched, as in the SDK."""
        capacity = len(self._jobs) + room
        if capacity != self._capacity and not self._is_stopped:
            self._capacity = capacity
            self._member.ask_for(capacity, prefetches=capacity == self._max_unacked)

    def _hand_out(self, jobs: list[AnyJob]) -> Handout:
        raws = list(map(raw_job, jobs))
        _, _, offsets, timestamps_ms, keys, values, headers, *_ = zip(*raws, strict=True)
        batch: ConsumedBatch = ConsumedBatch(
            state_of(jobs[0]).lease.raw.topic_partition,
            offsets=offsets,
            timestamps_ms=timestamps_ms,
            keys=keys,
            values=values,
            headers={index: pairs for index, pairs in enumerate(headers) if pairs},
            leader_epoch=0,
            next_offset=offsets[-1] + 1,
            size_bytes=0,
        )
        ack_ids, each_bytes = self._number(batch), decoded_bytes(batch) // len(jobs)
        self._jobs.update((ack_id, (job, each_bytes)) for ack_id, job in zip(ack_ids, jobs, strict=True))
        self._held.resize(self._held.size_bytes + each_bytes * len(jobs))
        return Handout(batch, ack_ids, [raw.id for raw in raws], jobs[0].delivery_count)

    async def _maintain(self) -> None:
        self._member.raise_failure()
        for refusal in self._member.letter_refusals:
            raise refusal
        if self._has_lost_jobs:
            raise LeaseLostError(f"the worker has lost its jobs in queue '{self._member.queue}'")
        if (
            self._clock.monotonic() - self._taken_s > UNSTARTED_S
        ):  # The client has stopped reading, or is busy.
            self._ask(0)

    def _on_jobs_lost(self) -> None:
        self._has_lost_jobs = True
        self._has_acks.set()
