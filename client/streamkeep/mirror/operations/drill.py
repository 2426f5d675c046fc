"""Runs a disaster recovery drill without touching production data.

A drill compares the mirrored topics with their source. It then moves a temporary topic between the two real
clusters: a failover, a failback and a planned switchover.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection, Iterable, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Final

from streamkeep._cluster.client import Client
from streamkeep.consumer.consumer import Consumer
from streamkeep.mirror import codes
from streamkeep.mirror.catalog import admin_of, topics_of_link
from streamkeep.mirror.comparison.records import record_differences
from streamkeep.mirror.config import DRILL_PREFIX, LinkConfig
from streamkeep.mirror.link import Link
from streamkeep.mirror.logs.diverged import diverged_topic
from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.failover import failover
from streamkeep.mirror.operations.plans import MirrorOperationError
from streamkeep.mirror.operations.steps import POLL_S, Progress, StoredPoints, namesakes, silently
from streamkeep.mirror.operations.survey import Survey, unselected_groups
from streamkeep.mirror.operations.switchover import switchover
from streamkeep.mirror.progress.points import partitions_in
from streamkeep.mirror.progress.state import ensure_state_topic, state_name
from streamkeep.mirror.sources.cluster import ClusterSource
from streamkeep.producer.producer import Producer
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import (
    AuthorizationFailedError,
    GroupNotEmptyError,
    StreamkeepError,
    UnknownGroupError,
    UnknownTopicError,
)
from streamkeep_common.findings import Finding, Severity, listed, messages
from streamkeep_common.progress import OnProgress, ignore_progress
from streamkeep_common.tasks import cancel_and_wait, start_task
from streamkeep_common.topics import SCHEMAS_TOPIC
from streamkeep_proto.v1.settings_pb2 import FROM_CLUSTER

_PARTITIONS: Final = 2
_CLEAN_UP_S: Final = 3.0
# This includes waiting for the process of an interrupted drill to time out.
_START_S: Final = 60.0
"""How long a disaster recovery drill waits for its temporary topic to be mirrored."""


@dataclass(slots=True)
class DrillReport:
    """The results of a disaster recovery drill, which rehearses a failover, a failback and a switchover. Each
    duration is None if the drill did not reach the operation that it measures.
    """

    findings: list[str] = field(default_factory=list)
    """A message for each problem that would affect a real failover. The drill has passed if the list is
    empty.
    """
    compared_partitions: int = 0
    lag_ms: int | None = None
    """The measured replication lag: how long it took until the source's latest records would have survived a
    failover. A failover loses about this many milliseconds of writes (the recovery point objective).
    """
    failover_ms: int | None = None
    failback_ms: int | None = None
    switchover_pause_ms: int | None = None
    warnings: list[str] = field(default_factory=list)
    """A message for each check that the drill had to skip, and for each difference that may be intended."""
    details: list[Finding] = field(default_factory=list)
    """What the `findings` and the `warnings` are derived from, and any notices."""

    def add(self, findings: Iterable[Finding]) -> None:
        """Add findings."""
        self.details += findings
        self.findings = messages(self.details, Severity.ERROR)
        self.warnings = messages(self.details, Severity.WARNING)


def judge_drill(config: LinkConfig, findings: Iterable[Finding]) -> list[Finding]:
    """Return the findings as a drill rates them. It promises that a failover would work now, so it also fails
    for what a running link merely cannot help.
    """
    strict = {codes.TOPIC_PROMOTED, codes.SOURCE_IS_MIRROR, codes.GROUP_BLOCKED, codes.USER_MISSING}
    # Without `acls`, each cluster's rules are managed separately, and may differ on purpose.
    strict |= {codes.ACL_EXTRA, codes.ACCESS_UNKNOWN} if config.acls else set()
    strict |= {codes.ACCESS_UNKNOWN} if config.users else set()
    return codes.rated(findings, Severity.ERROR, strict)


async def drill(
    config: LinkConfig,
    source: Client,
    destination: Client,
    *,
    topics: Collection[str] = (),
    dry_run: bool = False,
    progress: Progress = silently,
    on_progress: OnProgress = ignore_progress,
) -> DrillReport:
    """Check that a failover of a running link would work, and return the findings.

    `topics` limits the comparison of the two clusters to those topics. With `dry_run`, nothing is written to
    either cluster, so the rehearsal with a temporary topic is left out.
    """
    report = DrillReport()
    progress("comparing the two clusters")
    async with (
        aclosing(ClusterSource(source, config)) as reading,
        StoredPoints(destination, config.name) as stored,
    ):
        survey = Survey(config, reading, destination, stored, topics)
        report.add(judge_drill(config, await survey.run()))
    report.add(
        await unselected_groups(config, source, list((await namesakes(source, survey.mirrors)).values()))
    )
    report.add(await _different_defaults(source, destination))
    compared = await record_differences(source, destination, survey.mirrors, stored.state, on_progress)
    report.add(filter(None, compared.values()))
    unknown = partitions_in(survey.mirrors).keys() - compared.keys()
    report.add(codes.POINT_MISSING(topic=topic, partition=number) for topic, number in sorted(unknown))
    report.lag_ms, report.compared_partitions = survey.lag_ms, len(compared)
    if not dry_run:
        await _Rehearsal(config, source, destination, report, progress).run()
    return report


async def _different_defaults(source: Client, destination: Client) -> list[Finding]:
    try:
        theirs, ours = [await admin_of(each).describe_topic_settings() for each in (source, destination)]
    except AuthorizationFailedError:
        return [codes.DEFAULTS_UNKNOWN()]
    if FROM_CLUSTER not in (theirs["tier"].source, ours["tier"].source):
        del theirs["tier"]  # It only shows who has a bucket, and each topic's finding says what that means.
    return [
        codes.DEFAULTS_DIFFER(item=name, theirs=each.value, ours=ours[name].value)
        for name, each in theirs.items()
        if name in ours and each.value != ours[name].value
    ]


class _Rehearsal:
    """Takes a temporary topic with two partitions through a failover, a failback and a switchover.

    The test data is a series of numbered transactions. Transaction N writes the value N to both partitions,
    and commits offset N + 1 for a temporary group.
    """

    def __init__(
        self, config: LinkConfig, source: Client, destination: Client, report: DrillReport, progress: Progress
    ) -> None:
        self._name = DRILL_PREFIX + config.name
        """The name that the temporary topic, consumer group and transactional id share."""
        self._config = LinkConfig(
            name=f"{config.name[:94]}-drill",
            source=config.source,
            destination=config.destination,
            topics=(self._name,),
            exclude_topics=(SCHEMAS_TOPIC,),
            groups=(self._name,),
        )
        self._source = source
        self._destination = destination
        self._report = report
        self._progress = progress

    async def run(self) -> None:
        if others := await self._other_topics():
            why = f"it needs the link name {self._config.name}, which is in use for {listed(others)}"
            self._report.add([codes.REHEARSAL_FAILED(why=why)])
            return
        await self._clean_up()
        try:
            await admin_of(self._source).create_topic(self._name, partitions=_PARTITIONS)
            await self._fail_back(await self._fail_over())
        except MirrorOperationError as error:
            self._report.add([codes.REHEARSAL_FAILED(why=error.message)])
        except (StreamkeepError, asyncio.CancelledError):
            # A leftover temporary mirror would trigger the lag alert. The next drill also deletes it.
            with suppress(StreamkeepError, TimeoutError):
                async with asyncio.timeout(_CLEAN_UP_S):
                    await self._clean_up()
            raise
        await self._clean_up()

    async def _other_topics(self) -> set[str]:
        """Return the topics of a real link with the temporary link's name, whose state must not be deleted.

        Drills of earlier releases left that name on the registry's topic. The rehearsal leaves that topic
        alone by naming its own in every operation.
        """
        sides = [await topics_of_link(each, self._config.name) for each in (self._source, self._destination)]
        return {name for side in sides for name in side} - {self._name, SCHEMAS_TOPIC}

    async def _fail_over(self) -> list[int]:
        """Commit numbered test transactions, stop mirroring partway through, and fail over. Returns the list
        of transaction numbers that survived.
        """
        self._progress(f"mirroring the scratch topic {self._name}")
        await self._commit(self._source, range(3))
        async with self._running_link(self._config, self._source, self._destination):
            await self._commit(self._source, range(3, 6))
        await self._commit(self._source, range(6, 8))
        self._progress("failing over")
        began_s = self._source.clock.monotonic()
        await failover(self._destination, self._config.name, topics=[self._name])
        self._report.failover_ms = _ms_since(self._source, began_s)
        offsets = (await admin_of(self._destination).list_group_offsets([self._name])).values_or_raise()
        kept = list(range(max(3, offsets[self._name][TopicPartition(self._name, 0)].offset)))
        await self._expect("after the failover", self._destination, self._name, kept)
        return kept

    async def _fail_back(self, kept: list[int]) -> None:
        await self._commit(self._destination, range(8, 10))
        self._progress("failing back")
        began_s = self._source.clock.monotonic()
        await failback(self._config, self._source, self._destination, topics=[self._name])
        self._report.failback_ms = _ms_since(self._source, began_s)
        lost = list(range(len(kept), 8))
        await self._expect("after the failback", self._source, diverged_topic(self._name), lost)
        self._progress("switching back")
        reverse = self._config.reversed()
        async with self._running_link(reverse, self._destination, self._source):
            moved = await switchover(reverse, self._destination, self._source, topics=[self._name])
        self._report.switchover_pause_ms = moved.pause_ms
        await self._commit(self._source, [10])
        await self._expect("after the switchover", self._source, self._name, [*kept, 8, 9, 10])

    @asynccontextmanager
    async def _running_link(
        self, config: LinkConfig, source: Client, destination: Client
    ) -> AsyncIterator[None]:
        """Run a temporary mirror link from `source` to `destination` for the duration of the `async with`
        block. The block starts once the link has caught up.
        """
        await ensure_state_topic(destination, config.name)
        async with aclosing(ClusterSource(source, config)) as reading:
            running = start_task(Link(config, reading, destination).run())
            catching_up = start_task(self._catch_up(config.name, source, destination))
            try:
                done, _ = await asyncio.wait((running, catching_up), return_when=asyncio.FIRST_COMPLETED)
                for task in done:
                    task.result()
                yield
            finally:
                await cancel_and_wait(running, catching_up)

    async def _catch_up(self, link: str, source: Client, destination: Client) -> None:
        deadline_s = source.clock.monotonic() + _START_S
        while (mirror := (await topics_of_link(destination, link)).get(self._name)) is None:
            if source.clock.monotonic() > deadline_s:
                raise MirrorOperationError(
                    f"the drill's temporary mirror link did not create a mirror within {_START_S:g} s; "
                    "check both clusters and run the drill again"
                )
            await source.clock.sleep(4 * POLL_S)
        async with StoredPoints(destination, link) as stored:
            await stored.wait_for_source(source, [mirror], [mirror], _START_S)

    async def _commit(self, client: Client, numbers: Sequence[int]) -> None:
        async with (
            Producer(client, transactional_id=self._name) as producer,
            Consumer(client, group=self._name) as consumer,
        ):
            await consumer.assign({(self._name, 0): "earliest"})
            for number in numbers:
                async with producer.transaction() as transaction:
                    for partition in range(_PARTITIONS):
                        await transaction.send(self._name, b"%d" % number, partition=partition)
                    transaction.commit_offsets(consumer, {(self._name, 0): number + 1})

    async def _expect(self, when: str, client: Client, topic: str, numbers: list[int]) -> None:
        """Raise MirrorOperationError unless every partition of `topic` holds exactly the test transactions
        with these `numbers`. `when` names the stage of the drill in the message.
        """
        found: list[list[int]] = [[] for _ in range(_PARTITIONS)]
        async with Consumer(client) as consumer:
            partitions = await consumer.partitions_for(topic)
            await consumer.assign(dict.fromkeys(partitions, "earliest"))
            async for record in consumer.records(until=await consumer.end_offsets(partitions)):
                found[record.partition].append(int(record.value or b"-1"))
        if found != [numbers] * _PARTITIONS:
            raise MirrorOperationError(
                f"the drill failed: {when}, each partition of {topic} should have the test transactions "
                f"{numbers}, but they have {found}"
            )

    async def _clean_up(self) -> None:
        """Delete the temporary topics and groups from both clusters, including any left by an earlier run."""
        state = state_name(self._config.name)
        names = (self._name, diverged_topic(self._name), state)
        for client in (self._source, self._destination):
            admin = admin_of(client)
            for topic in (each.name for each in await admin.list_topics() if each.name in names):
                with suppress(UnknownTopicError):
                    await admin.delete_topic(topic)
            for error in (await admin.delete_groups([self._name, state])).failed.values():
                if not isinstance(error, UnknownGroupError | GroupNotEmptyError):
                    raise error
            await client.metadata.refresh(at_once=True)


def _ms_since(client: Client, began_s: float) -> int:
    return round((client.clock.monotonic() - began_s) * 1_000)
