"""Starts the lead-in that rebuilds open windows after a reset, and stops if its input has been lost since."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

import msgspec

from streamkeep._cluster.client import Client
from streamkeep.consumer.member import Member
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.streams.engine.task import OffsetMetadata, metadata_of
from streamkeep.streams.errors import StateError
from streamkeep.streams.runtime.deployment import Deployment
from streamkeep.streams.runtime.earlier_results import origin_ids
from streamkeep.streams.runtime.offset_copies import OffsetCopies, copy_key
from streamkeep.streams.topology.changes import time_text
from streamkeep.streams.topology.reprocessing import incomplete_steps, plan_lead_in
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import OffsetOutOfRangeError


class Rebuild:
    """The lead-in of one session's partitions. Without a reset to a time, it does nothing."""

    def __init__(self, client: Client, deployment: Deployment, member: Member, copies: OffsetCopies) -> None:
        self._client = client
        self._app, self._about = deployment.layout.graph.app, deployment.about
        self._member = member
        self._copies = copies
        self._times = plan_lead_in(deployment.layout, deployment.about.reprocessing).starts
        self._ends: dict[TopicPartition, int] = {}

    async def with_lead_in(
        self, starts: Mapping[TopicPartition, int]
    ) -> dict[TopicPartition, CommittedOffset]:
        """Return the first offsets, moved back to the records of the windows that a reset has left open."""
        offsets = {each: CommittedOffset(start) for each, start in starts.items()}
        wanted = {each: self._times[each.topic] for each in starts if each.topic in self._times}
        for each, remaining in (await self._member.offsets_for_times(wanted) if wanted else {}).items():
            recorded = await self._recorded_start(each)
            first = remaining if recorded is None else recorded
            if first is not None and first < starts[each]:
                metadata = msgspec.json.encode(OffsetMetadata(lead_in_end=starts[each]))
                offsets[each] = CommittedOffset(first, metadata.decode())
        return offsets

    def begin(self, offsets: Mapping[TopicPartition, CommittedOffset]) -> None:
        self._ends |= {each: metadata_of(at).lead_in_end for each, at in offsets.items()}

    @contextmanager
    def explaining_loss(self) -> Iterator[None]:
        """During the lead-in, replace an OffsetOutOfRangeError, whose usual remedy gives wrong results."""
        try:
            yield
        except OffsetOutOfRangeError as error:
            member = self._member
            if any(member.position(each) < self._ends.get(each, 0) for each in member.assignment()):
                raise self._loss(error.message) from error
            raise

    async def _recorded_start(self, partition: TopicPartition) -> int | None:
        """Return where the lead-in began when its input was checked, even if those records are gone now."""
        assert self._about.reprocessing is not None
        topic = partition.topic
        start = self._about.reprocessing.lead_in_starts.get(topic, {}).get(partition.partition)
        if start is None:
            return None
        if start.origin_id != (await origin_ids(self._client, [topic]))[topic]:
            problem = f"topic '{topic}' was deleted and created again"
        elif self._times[topic] < start.time:
            problem = f"the program has changed, and needs earlier records of topic '{topic}'"
        else:
            return start.offset
        if copy_key(partition) in await self._copies.all(wait=False):
            return None  # It has been read since the reset, and now starts again for another reason.
        raise self._loss(problem)

    def _loss(self, message: str) -> StateError:
        if (reprocessing := self._about.reprocessing) is None:
            return StateError(message, advice=f"Start over: streamctl streams reset {self._app}")
        option = " --accept-empty" if incomplete_steps(self._about) else ""
        return StateError(
            message,
            advice="Open windows are being rebuilt after a reset, and moving the group's offsets would make "
            "them partial. Repeat the reset, which checks again which of them are whole: "
            f"streamctl streams reset {self._app} --to-datetime {time_text(reprocessing.since_ms)}{option}",
        )
