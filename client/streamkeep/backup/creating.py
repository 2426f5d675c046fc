"""Creates a backup: it takes a restore point, waits until the bucket has its records, and stores it."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from fnmatch import fnmatchcase
from functools import partial
from typing import Final

from streamkeep._cluster.client import Client
from streamkeep._topics.applications import untiered_own_topics
from streamkeep.admin.settings import carried_settings
from streamkeep.backup import plans, stored, tiers, units
from streamkeep.backup.archive import Archive, Backup, in_parallel
from streamkeep.backup.pieces import MismatchError
from streamkeep.backup.reports import BackupError, BackupInfo, Progress, no_progress
from streamkeep.mirror.catalog import admin_of, describe_topics
from streamkeep.mirror.config import DRILL_PREFIX, STATE_PREFIX
from streamkeep.mirror.planning import is_tiered
from streamkeep.mirror.progress.points import covers, partitions_of
from streamkeep.mirror.progress.queue_states import partial_queues
from streamkeep.mirror.sources.cluster import PLAIN_QUEUE_BYTES, WHOLE_QUEUE_BYTES, source_topic
from streamkeep.mirror.sources.packed import PointTaker
from streamkeep.mirror.sources.source import SourceTopic
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import StreamkeepError, UnknownTopicError
from streamkeep_common.findings import listed
from streamkeep_common.image.access import acl_to_record, quota_to_record
from streamkeep_common.limits import ID_BYTES
from streamkeep_common.progress import OnProgress, ignore_progress
from streamkeep_common.seams.bucket import BucketOpener
from streamkeep_common.seams.buckets import opening
from streamkeep_common.settings.topic import TIER_SETTINGS
from streamkeep_proto.v1.backup_pb2 import BackupScope, StoredBackup
from streamkeep_proto.v1.coordinator_pb2 import LeaseBackupRequest, TopicInfo
from streamkeep_proto.v1.metadata_pb2 import TierRecord
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint, TakeRestorePointRequest

MAX_WAIT_S: Final = 1_800.0
"""The longest lease."""
_POLL_S: Final = 0.25
_RELEASE_S: Final = 5.0

_logger = get_logger(__name__)


async def create_backup(
    client: Client,
    open_bucket: BucketOpener = opening.open_bucket,
    *,
    topics: Collection[str] = (),
    exclude: Collection[str] = (),
    wait_s: float = MAX_WAIT_S,
    progress: Progress = no_progress,
    on_upload: OnProgress = ignore_progress,
) -> BackupInfo:
    """Back up the topics that match `topics` (default: all) and not `exclude`, in which `*` matches any text.

    `open_bucket` is given the URL of the cluster's bucket. Backups that have expired are removed from it.
    `progress` counts the partitions that have been uploaded, and `on_upload` their offsets.
    Raises BackupError if a selected topic has `tier=off`, or if the backup takes longer than `wait_s`.
    """
    if isinstance(topics, str) or isinstance(exclude, str):
        raise TypeError("topics and exclude must be collections of patterns, not strings")
    if not 0 < wait_s <= MAX_WAIT_S:
        raise ValueError(f"wait_s must be above 0 and at most {MAX_WAIT_S:g}, not {wait_s}")
    if not (url := await tiers.tier_url(client)):
        raise BackupError("the cluster has no bucket", advice="Give it one with `streamctl tier enable URL`.")
    async with Archive(open_bucket(url), clock=client.clock, rng=client.rng) as archive:
        creation = _Creation(client, archive, topics, exclude, progress, on_upload=on_upload)
        await creation.select()
        ending = LeaseBackupRequest(lease_id=client.rng.randbytes(ID_BYTES))
        is_made = False
        try:
            await tiers.lease(
                client, LeaseBackupRequest(lease_id=ending.lease_id, duration_ms=round(wait_s * 1_000))
            )
            backup = await creation.run(wait_s)
            is_made = True
            ending.is_complete = await _counts(archive, backup)
        finally:
            try:
                await tiers.lease(client, ending, timeout_s=None if is_made else _RELEASE_S)
            except StreamkeepError as error:
                _logger.warning(
                    "could not end the backup's lease, which expires within %g s: %s", wait_s, error
                )
        await _forget_expired(client, archive, backup)
        return backup.info


class _Creation:
    """The steps of one `create_backup`, which start over if the topics change beneath them."""

    def __init__(
        self,
        client: Client,
        archive: Archive,
        topics: Collection[str],
        exclude: Collection[str],
        progress: Progress,
        *,
        on_upload: OnProgress,
    ) -> None:
        self._client = client
        self._archive = archive
        self._patterns = topics
        self._exclude = exclude
        self._progress = progress
        self._on_upload = on_upload
        self._mirrors: list[str] = []
        self._described: dict[str, TopicInfo] = {}
        self._waiting: Collection[TopicPartition] = ()
        self._last_error = ""

    async def select(self) -> list[SourceTopic]:
        """Return the selected topics. Raises BackupError if any of them cannot be backed up."""
        found = self._described = await describe_topics(self._client, lambda each: self._selects(each.name))
        if unmatched := [it for it in self._patterns if not any(fnmatchcase(name, it) for name in found)]:
            raise BackupError(f"no topic matches {listed(unmatched)}", advice="Check the names and the ACLs.")
        # The end of a mirror may divide its source's transactions.
        topics = [source_topic(each) for each in found.values()]
        self._mirrors = [each.name for each in topics if each.mirror_of]
        if not (topics := [each for each in topics if not each.mirror_of]):
            raise BackupError("there is no topic to back up", advice="Mirrors are backed up in their source.")
        if local := [each.name for each in topics if not is_tiered(found[each.name])]:
            raise BackupError(
                f"these topics have tier=off: {listed(local)}", advice=await self._advice(local)
            )
        return topics

    async def _advice(self, local: Collection[str]) -> str:
        """Say how to tier these topics. Leaving out an application's own would divide it."""
        own = set(await untiered_own_topics(self._client, admin_of(self._client))).intersection(local)
        others = (
            "run `streamctl topic alter TOPIC --set tier=on`, tier all topics with `streamctl cluster "
            "defaults --set tier=on`, or leave them out with --exclude."
        )
        if not own:
            return f"Either {others}"
        enable = f"Run `streamctl tier enable {self._archive.bucket.url}`, which tiers {listed(own)}."
        return enable if len(own) == len(local) else f"{enable} For the others, {others}"

    async def run(self, wait_s: float) -> Backup:
        try:
            async with asyncio.timeout(wait_s):
                while (backup := await self._try()) is None:
                    await self._client.clock.sleep(_POLL_S)
        except TimeoutError:
            reasons = [f"{listed(self._waiting)} had not been uploaded"] if self._waiting else []
            reasons += sorted(await tiers.upload_problems(self._client, self._waiting))[:5]
            why = "; ".join(filter(None, [*reasons, self._last_error])) or "the cluster or the bucket is slow"
            raise BackupError(
                f"no backup was made within {wait_s:g} s: {why}",
                advice="The uploads go on, so run this again when they have caught up. See `streamctl tier "
                "status`, and `streamctl transaction list` for open transactions.",
            ) from None
        await backup.store()
        return backup

    async def _try(self) -> Backup | None:
        try:
            return await self._attempt()
        except StreamkeepError as error:
            if not (error.retriable or isinstance(error, MismatchError | UnknownTopicError)):
                raise
            _logger.info("starting the backup over: %s", error.message)
            self._last_error = error.message
            return None

    async def _attempt(self) -> Backup | None:
        client = self._client
        request = TakeRestorePointRequest(
            topic_ids=[each.topic_id for each in await self.select()],
            groups=["*"],
            exclude_groups=[f"{STATE_PREFIX}*", f"{DRILL_PREFIX}*"],
            queue_state_bytes=PLAIN_QUEUE_BYTES,
            packed_queue_bytes=WHOLE_QUEUE_BYTES,
            knows_share_groups=True,
        )
        point = await PointTaker(partial(tiers.take_point, client)).take(request)
        # A transaction in the point may also have written to a topic that was created in the meantime.
        topics = {each.name: each for each in await self.select()}
        if not covers(point, topics.values()) or len(topics) != len(point.topics):
            return None
        own = (await tiers.describe_tier(client)).store.folder
        folder = f"{own or point.cluster_id}/"
        content = await self._describe(point, topics, await self._upload(point, own))
        backup = Backup(self._archive, folder, stored.new_name(point.time_ms, client.rng), content)

        async def check(partition: TopicPartition) -> None:
            pieces = await backup.pieces(partition)
            for absence in await backup.absences(partition, pieces):
                raise BackupError(
                    f"no backup was made, because {absence}",
                    advice="Put the object back from a copy, or run `streamctl tier repair`.",
                )
            content.size_bytes += sum(each.size_bytes for each in pieces)

        await in_parallel(check, backup.partitions)
        return Backup(self._archive, folder, backup.info.name, content)

    async def _upload(self, point: RestorePoint, folder: str) -> dict[TopicPartition, TierRecord]:
        """Return the first pointer that is seen to reach the point, for each partition that has records."""
        ends = {
            each: at.end_offset for each, at in partitions_of(point) if at.log_start_offset < at.end_offset
        }
        ids, total = {each.topic: each.topic_id for each in point.topics}, len(ends)
        pointers: dict[TopicPartition, TierRecord] = {}
        self._waiting = ends
        left = {
            each: at.end_offset - at.log_start_offset for each, at in partitions_of(point) if each in ends
        }
        offsets = sum(left.values())
        while ends:
            self._progress(len(pointers), total)
            erasing = await tiers.upload_now(self._client, ends)
            await self._client.clock.sleep(_POLL_S)
            for topic in (await tiers.describe_tier(self._client, sorted({it.topic for it in ends}))).topics:
                if topic.topic_id != ids.get(topic.name):
                    raise UnknownTopicError(f"topic {topic.name} was deleted during the backup")
                for pointer in topic.pointers:
                    each = TopicPartition(topic.name, pointer.partition)
                    is_moving = pointer.manifest and pointer.folder != folder
                    if each not in ends or is_moving or each in erasing:
                        continue
                    left[each] = min(left[each], max(0, ends[each] - pointer.end_offset))
                    if not left[each]:
                        if not pointer.manifest:
                            raise MismatchError(f"the records of {each} were deleted during the backup")
                        pointers[each] = pointer
                        del ends[each]
            self._on_upload(offsets - sum(left.values()), offsets)
        self._progress(total, total)
        return pointers

    async def _describe(
        self,
        point: RestorePoint,
        topics: Mapping[str, SourceTopic],
        pointers: Mapping[TopicPartition, TierRecord],
    ) -> StoredBackup:
        admin = admin_of(self._client)
        backup = StoredBackup(
            version=stored.VERSION,
            point=point,
            acls=map(acl_to_record, await admin.list_acls()),
            quotas=map(quota_to_record, await admin.list_quotas()),
            users=await admin.list_users(),
            expires_ms=point.time_ms + (await tiers.describe_tier(self._client)).store.delete_delay_ms,
        )
        for each in point.topics:
            topic = topics[each.topic]
            backup.topics.add(
                origin_id=topic.origin_id,
                generation=topic.generation,
                settings=_settings_of(self._described[each.topic]),
                kafka_configs=self._described[each.topic].kafka_configs,
                hold_cause=self._described[each.topic].deletion_hold.cause,
                replication_factor=topic.durability.replicas,
                min_insync_replicas=topic.durability.min_insync_replicas,
                pointers=[
                    pointers.get(TopicPartition(topic.name, at), TierRecord())
                    for at in range(len(each.partitions))
                ],
            )
        await self._add_omissions(backup, topics)
        return backup

    async def _add_omissions(self, backup: StoredBackup, selected: Collection[str]) -> None:
        point = backup.point
        unselected = await describe_topics(
            self._client, lambda it: not (_is_local(it.name) or self._selects(it.name))
        )
        left_out = [name for name, each in unselected.items() if not source_topic(each).mirror_of]
        hidden = await self._hidden_topics() if backup.acls else []
        backup.scope.CopyFrom(BackupScope(left_out=left_out, has_hidden_topics=bool(hidden)))
        backup.warnings.extend(
            [*hidden, *await units.divided_by_backup(self._client, selected, left_out, point)]
        )
        if self._mirrors:
            backup.warnings.append(f"the backup leaves out the mirrors {listed(self._mirrors)}")
        if point.hidden_groups:
            backup.warnings.append(
                f"the backup leaves out {point.hidden_groups} groups that ACLs hid from it"
            )
        backup.warnings.extend(
            f"the backup lacks the whole state of queue {name}, so a restore may repeat up to {jobs:,} "
            "finished jobs; upgrade the brokers"
            for name, jobs in partial_queues(point, {})
        )

    async def _hidden_topics(self) -> list[str]:
        """Warn of the topics that this client may not describe. It can learn only the tiered ones' names."""
        admin, warnings = admin_of(self._client), []
        before = (await admin.describe_cluster()).topics
        tiered = {each.name for each in (await tiers.describe_tier(self._client, all_topics=True)).topics}
        visible = {each.name for each in await admin.list_topics()}
        total = min(before, (await admin.describe_cluster()).topics)  # Topics may come and go meanwhile.
        if named := set(filter(self._selects, tiered - visible)):
            warnings.append(f"the backup leaves out {listed(named)}, which ACLs hid from it")
        may_select_others = not self._patterns or not visible.issuperset(self._patterns)
        if may_select_others and (others := total - len(visible | tiered)) > 0:
            warnings.append(f"ACLs hid topics with tier=off from the backup, which leaves them out: {others}")
        return warnings

    def _selects(self, topic: str) -> bool:
        is_wanted = any(map(partial(fnmatchcase, topic), self._patterns or ["*"]))
        return is_wanted and not _is_local(topic) and not any(map(partial(fnmatchcase, topic), self._exclude))


def _is_local(topic: str) -> bool:
    return topic.startswith((STATE_PREFIX, DRILL_PREFIX))


def _settings_of(topic: TopicInfo) -> dict[str, str]:
    """Return the values in effect. A retention that a restore has suspended is saved as it will be."""
    tiering = {it.name: it.value for it in topic.settings if it.name in TIER_SETTINGS and not it.is_default}
    return carried_settings(topic) | tiering | plans.held_limits(topic)


async def _counts(archive: Archive, backup: Backup) -> bool:
    """Return whether the backup counts for the alert. Beside whole ones, a partial one does not."""
    try:
        return not backup.info.is_partial or not await archive.has_whole_backup(
            backup.folder.removesuffix("/")
        )
    except BackupError as error:
        _logger.warning("could not read the earlier backups: %s", error.message)
        return False


async def _forget_expired(client: Client, archive: Archive, newest: Backup) -> None:
    """Remove the backups whose objects the brokers may have deleted. A failure is only logged."""
    try:
        tier = await tiers.describe_tier(client)
        before_ms = min(tier.time_ms - tier.store.delete_delay_ms, newest.info.time_ms)
        await archive.forget(newest.folder.removesuffix("/"), before_ms=before_ms)
    except StreamkeepError as error:
        _logger.warning("could not remove the expired backups: %s", error.message)
