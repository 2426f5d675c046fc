"""The public `Admin`: the admin client of one cluster, with the methods for mirror links and schedules.

Those are built on the former, so these methods sit above it. They import their code when they are
called, which keeps importing `Admin` fast.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from contextlib import aclosing
from typing import TYPE_CHECKING

from streamkeep._cluster.client import Client
from streamkeep.admin.tier import TierAdmin
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.progress import OnProgress, ignore_progress

if TYPE_CHECKING:
    from streamkeep.mirror.config import LinkConfig
    from streamkeep.mirror.operations.drill import DrillReport
    from streamkeep.mirror.operations.plans import Report
    from streamkeep.mirror.status import MirrorStatus
    from streamkeep.schedules.administration import ScheduleInfo

_logger = get_logger("streamkeep.admin.admin")


class Admin(TierAdmin):
    """Manages topics, groups, transactions, replicas, access control and the coordinator quorum.

    `bootstrap` names coordinators ("host:port", comma-separated or as a list), or is a `Client` to share.
    Changes are routed to the active coordinator. Calls are retried for `request_timeout_ms` while no
    coordinator responds. The default is 30000, or a shared client's timeout if that is longer. Use it with
    `async with`, or call `close`.
    """

    async def list_schedules(self, queue: str) -> list[ScheduleInfo]:
        """Return a queue's periodic jobs, sorted by name. Needs `read` on the topic "<queue>.schedules"."""
        from streamkeep.schedules.administration import list_schedules

        return await list_schedules(self._client, queue)

    async def delete_schedule(self, queue: str, name: str) -> None:
        """Stop a periodic job. Its enqueued jobs still run, and a worker that still declares it creates it
        again at its next start. Raises InvalidRequestError if there is no such schedule.
        """
        from streamkeep.schedules.administration import delete_schedule

        await delete_schedule(self._client, queue, name)

    async def list_mirrors(self) -> list[MirrorStatus]:
        """Return the status of every mirror link that copies into this cluster, sorted by name."""
        from streamkeep.mirror.administration import list_links

        return await list_links(self, self._client)

    async def describe_mirror(self, link: str) -> MirrorStatus:
        """Return the topics, lag and errors of a mirror link that copies into this cluster, whether or not
        the link is running. Raises UnknownTopicError if there is no such link."""
        from streamkeep.mirror.administration import describe_link

        return await describe_link(self, self._client, link)

    async def delete_mirror(
        self, link: str, *, delete_topics: bool = False, validate_only: bool = False
    ) -> list[str]:
        """Delete what a stopped mirror link has stored in this cluster, and return the deleted mirror topics.

        Raises GroupNotEmptyError if the link is running. If the link still has read-only mirror topics, the
        call raises InvalidRequestError unless `delete_topics` is set. Promoted topics are never deleted.
        """
        from streamkeep.mirror.administration import delete_link

        return await delete_link(
            self, self._client, link, delete_topics=delete_topics, validate_only=validate_only
        )

    async def pause_mirror(self, link: str, topics: Collection[str]) -> list[str]:
        """Stop copying these topics of a mirror link, and return those that were not paused yet.

        Their lag grows, but they no longer hold up the link's other topics. The pause outlasts restarts.
        """
        from streamkeep.mirror.administration import pause_topics

        return await pause_topics(self._client, link, topics, is_paused=True)

    async def resume_mirror(self, link: str, topics: Collection[str]) -> list[str]:
        """Copy these topics of a mirror link again, and return those that were paused."""
        from streamkeep.mirror.administration import pause_topics

        return await pause_topics(self._client, link, topics, is_paused=False)

    async def skip_mirror_record(self, link: str, topic: str, partition: int, offset: int) -> None:
        """Let a mirror link leave out a Kafka record that it cannot copy. The mirror never gets that record.

        Raises InvalidRequestError unless the link's status says that the partition has stopped at `offset`.
        """
        from streamkeep.mirror.administration import skip_record

        await skip_record(self._client, link, TopicPartition(topic, partition), offset)

    async def switchover(
        self,
        link: LinkConfig,
        *,
        topics: Collection[str] = (),
        keep_ahead: bool = False,
        dry_run: bool = False,
        progress: Callable[[str], None] = _logger.info,
    ) -> Report:
        """Make this cluster the writable side of the running mirror `link`, without losing a record.
        Mirroring then runs in reverse, unless the source is Kafka. `topics` defaults to all mirrored topics.

        Raises MirrorOperationError if mirroring lags or a consumer group is still active on the source
        cluster. An interrupted call can be repeated. `progress` is called with a message for each step.

        It also refuses if a group without members here has read further in the mirrors than in the source,
        and so would skip records. With `keep_ahead`, the group keeps those offsets. That and a dry run only
        give the warning `group-ahead`.
        """
        from streamkeep.mirror.link import open_kafka
        from streamkeep.mirror.operations.switchover import switchover

        if link.source.is_kafka:
            async with aclosing(open_kafka(link)) as kafka:
                from streamkeep.mirror.operations.from_kafka import switchover_from_kafka

                return await switchover_from_kafka(
                    link,
                    kafka,
                    self._client,
                    topics=topics,
                    keep_ahead=keep_ahead,
                    dry_run=dry_run,
                    progress=progress,
                )
        async with self._source_of(link) as source:
            return await switchover(
                link,
                source,
                self._client,
                topics=topics,
                keep_ahead=keep_ahead,
                dry_run=dry_run,
                progress=progress,
            )

    async def cancel_switchover(
        self, link: LinkConfig, *, topics: Collection[str] = (), force: bool = False, dry_run: bool = False
    ) -> Report:
        """Make the source's topics writable again after an interrupted switchover to this cluster.

        Raises MirrorOperationError if the destination's copies are already writable. `force` skips that check
        and never contacts the destination. Use it only if the destination is permanently down.
        """
        from streamkeep.mirror.operations.switchover import cancel_switchover

        async with self._source_of(link) as source:
            destination = None if force else self._client
            return await cancel_switchover(link, source, destination, topics=topics, dry_run=dry_run)

    async def failover(
        self,
        link: str,
        *,
        topics: Collection[str] = (),
        skip: int = 10_000_000,
        keep_all: bool = False,
        dry_run: bool = False,
        progress: Callable[[str], None] = _logger.info,
        on_progress: OnProgress | None = None,
    ) -> Report:
        """Make the topics that `link` mirrors into this cluster writable, after the link's source cluster is
        lost. `topics` defaults to all mirrored topics.

        Transactions and group offsets are rolled back to the latest restore point, a set of offsets that
        splits no transaction. The committed records that this removes are saved in `<topic>.diverged`.
        `keep_all` removes nothing, and may leave transactions incomplete. New records begin at least `skip`
        offsets after the kept ones, and above all that are known to have been used. Raises
        MirrorOperationError if the link is unknown, or if it has no restore point and `keep_all` is false.
        `on_progress` gets the number of offsets that have been read, and their total so far.
        """
        from streamkeep.mirror.operations.failover import failover

        return await failover(
            self._client,
            link,
            topics=topics,
            skip=skip,
            keep_all=keep_all,
            dry_run=dry_run,
            progress=progress,
            on_progress=on_progress or ignore_progress,
        )

    async def failback(
        self,
        link: LinkConfig,
        *,
        topics: Collection[str] = (),
        keep_source: bool = False,
        dry_run: bool = False,
        progress: Callable[[str], None] = _logger.info,
        on_progress: OnProgress | None = None,
    ) -> Report:
        """Make the original cluster mirror this one after a failover. `topics` defaults to all mirrored
        topics.

        Committed records that exist only on the original cluster are moved to its topic `<topic>.diverged`.
        Raises MirrorOperationError if this cluster's topics did not fail over from that cluster.

        `keep_source` undoes the failover instead: this cluster becomes the mirror again, and the records that
        only it has are moved to its `<topic>.diverged`. `on_progress` is as for `failover`.
        """
        from streamkeep.mirror.operations.failback import failback

        async with self._source_of(link) as source:
            return await failback(
                link,
                source,
                self._client,
                topics=topics,
                keep_source=keep_source,
                dry_run=dry_run,
                progress=progress,
                on_progress=on_progress or ignore_progress,
            )

    async def drill(
        self,
        link: LinkConfig,
        *,
        topics: Collection[str] = (),
        dry_run: bool = False,
        progress: Callable[[str], None] = _logger.info,
        on_progress: OnProgress | None = None,
    ) -> DrillReport:
        """Run a disaster recovery drill for a running mirror link, and return the findings.

        The drill compares this cluster's mirror topics (default: all) with their sources. Unless `dry_run` is
        set, it also rehearses a failover and a failback with a scratch topic. Kafka is only compared.
        `on_progress` gets the number of offsets that have been compared, and their total.
        """
        from streamkeep.mirror.link import open_kafka
        from streamkeep.mirror.operations.drill import drill

        if link.source.is_kafka:
            async with aclosing(open_kafka(link)) as kafka:
                from streamkeep.mirror.operations.from_kafka import drill_from_kafka

                return await drill_from_kafka(
                    link,
                    kafka,
                    self._client,
                    topics=topics,
                    progress=progress,
                    on_progress=on_progress or ignore_progress,
                )
        async with self._source_of(link) as source:
            return await drill(
                link,
                source,
                self._client,
                topics=topics,
                dry_run=dry_run,
                progress=progress,
                on_progress=on_progress or ignore_progress,
            )

    def _source_of(self, link: LinkConfig) -> Client:
        return link.source.client(request_timeout_ms=round(self._timeout_s * 1_000))
