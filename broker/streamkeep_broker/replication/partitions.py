"""All replicas that this broker hosts, in the roles that the cluster metadata assigns.

A log is deleted only if up-to-date metadata shows that its topic was deleted or its replica was moved.
"""

# Up-to-date metadata is a committed metadata record or, at startup, metadata that is current as of the
# broker's registration. A snapshot that merely lacks the partition is not enough (NATS #7556 lost live
# streams that way).

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice

from streamkeep_broker.log.directories.directory import LogDirectory
from streamkeep_broker.log.manager import LogManager, RemovalPendingError
from streamkeep_broker.log.partition_log import Key, PartitionLog
from streamkeep_broker.mirroring.state import MirrorIndex
from streamkeep_broker.replication.hints import leader_hint, not_hosted_error
from streamkeep_broker.replication.image_changes import (
    affected_replicas,
    has_new_directory,
    moved_away,
    removed,
    topic_of,
)
from streamkeep_broker.replication.leading.commit_cycle import CommitCycle
from streamkeep_broker.replication.leading.preferred_read_replica import preferred_read_replica
from streamkeep_broker.replication.mending.mender import Mender
from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.replication.replica_logs import ReplicaLogs
from streamkeep_broker.replication.replica_trouble import Damage
from streamkeep_broker.replication.reports import ReplicaReports
from streamkeep_broker.replication.runner import Following, ReplicaRunner
from streamkeep_broker.replication.strays import remove_strays
from streamkeep_broker.replication.unreadable_logs import UnreadableLogs
from streamkeep_broker.tier.tiers import Tiers
from streamkeep_common.errors import (
    InvalidSettingError,
    NotLeaderError,
    StorageFailedError,
    StreamkeepError,
    UnknownSettingError,
    UnknownTopicError,
)
from streamkeep_common.holds import settings_in_force, stops_compaction
from streamkeep_common.image import ClusterImage, ImageDelta, PartitionImage, TopicImage, difference
from streamkeep_common.seams import Clock
from streamkeep_common.tasks import call_soon_watched
from streamkeep_proto.v1.errors_pb2 import LeaderHint

LOGS_AT_ONCE = 10
"""The number of logs created before yielding to the event loop. Each takes several system calls, and a
topic may have ten thousand."""

_logger = logging.getLogger(__name__)


class Partitions:
    """The partition replicas that this broker hosts. It opens, assigns and removes them as the metadata
    changes.
    """

    tiers: Tiers | None = None
    """The broker's tiered storage. Assign it before `begin`."""

    def __init__(
        self,
        *,
        logs: LogManager,
        clock: Clock,
        broker_id: int,
        replica_lag_ms: int,
        following: Following,
        reports: ReplicaReports,
        on_isr_due: Callable[[Partition], None],
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._logs = logs
        self._clock = clock
        self._broker_id = broker_id
        self._replica_lag_ms = replica_lag_ms
        self._following = following
        self._reports = reports
        self.unreadable = UnreadableLogs(logs, clock)
        self._on_isr_due = on_isr_due
        call_soon = partial(call_soon_watched, on_failure=on_failure)
        self._cycle = CommitCycle(call_soon=call_soon, stamp_ms=logs.retention_clock.stamp_ms)
        self._replica_logs = ReplicaLogs(logs, broker_id=broker_id)
        self._runner = ReplicaRunner(
            logs=logs,
            clock=clock,
            broker_id=broker_id,
            following=following,
            reports=reports,
            reconsider=self.reconsider,
            on_failure=on_failure,
        )
        self._mirrors = MirrorIndex()
        self._image = ClusterImage()
        self._partitions: dict[Key, Partition] = {}
        self._failed: dict[Key, StreamkeepError] = {}
        self.on_leadership: list[Callable[[Partition], None]] = []
        """Callbacks for when this broker starts or stops leading a partition, or leads it in a new epoch."""
        self._new_directories: set[Key] = set()
        """The replicas whose logs could not yet be created in their newly assigned log directories."""
        self._more_is_due = False
        self._pending_logs: dict[Key, tuple[PartitionImage, bool]] = {}
        """Replicas whose logs have not been created yet. Each maps to the partition metadata that first
        assigned it to this broker, and to whether that assignment named a new log directory."""

    def __iter__(self) -> Iterator[Partition]:
        return iter(self._partitions.values())

    def __len__(self) -> int:
        return len(self._partitions)

    def find(self, topic_id: bytes, partition: int) -> Partition:
        """Return this broker's replica of the partition, or raise an error that says why it has none.

        The replica may be a leader or a follower. If it failed to open earlier, that is retried, because the
        cause (such as too many open files) may have passed.
        """
        key = (topic_id, partition)
        if self._pending_logs:
            self._create_pending_log(key)
        found = self._partitions.get(key)
        if found is None and key in self._failed:
            self.reconsider(key)
            found = self._partitions.get(key)
        if found is None:
            failed = self._failed.get(key)
            raise failed or not_hosted_error(self._image, topic_id, partition, broker_id=self._broker_id)
        return found

    def preferred_read_replica(self, partition: Partition, rack: str) -> LeaderHint | None:
        """Redirect a consumer in `rack`: return the replica to fetch from, or None if that is the leader."""
        image = self._image.partition(*partition.log.key)
        replica = None if image is None else preferred_read_replica(self._image, image, rack)
        leadership = partition.leadership
        if replica is not None and leadership is not None and not leadership.has_read_replicas:
            leadership.has_read_replicas = True
            leadership.notify_followers()  # a high watermark may still be lingering
        return replica

    def images(self) -> Iterator[tuple[Partition, PartitionImage]]:
        """Yield each hosted partition with its metadata."""
        for key, partition in self._partitions.items():
            image = self._image.partition(*key)
            if image is not None:
                yield partition, image

    @property
    def failed(self) -> int:
        """The number of assigned replicas that cannot be hosted or whose log directory is offline."""
        return len(self._failed) + sum(self._logs.directory_of(each.log).is_offline for each in self)

    def mend_with(self, make: Callable[[ReplicaReports], Mender]) -> Mender:
        """Create the mender of corrupt replicas, which needs other brokers. Call this before `begin`."""
        mender = self._runner.mender = make(self._reports)
        return mender

    def corrupt_logs(self) -> set[PartitionLog]:
        """Return the logs that were found corrupt, and have not been replaced with another replica's copy."""
        return {each.log for each in self if self._reports.trouble(each).damage is Damage.CORRUPT}

    # --- metadata changes ---

    def begin(self, image: ClusterImage) -> None:
        """Start hosting this broker's replicas, and remove the logs that are no longer assigned to it.

        `image` is the first cluster metadata that includes this process's registration. Earlier metadata must
        not be used, because any leadership in it belonged to the broker's previous process.
        """
        self._take(difference(ClusterImage(), image))
        remove_strays(self._logs, image, self._broker_id)
        self._create_pending_logs()

    def apply_entry(self, delta: ImageDelta) -> None:
        """Apply a committed metadata change, and delete the logs of the replicas that it takes off this
        broker.
        """
        self._take(delta)
        deleted: dict[tuple[str, str], list[int]] = {}
        for image, error in self._removed_replicas(delta):
            if self._retire(image, error) and self._logs.get(*_key(image)) is not None:
                deleted.setdefault((topic_of(delta, image), error.message), []).append(image.partition)
                self._logs.delete(*_key(image))
        for (name, why), numbers in deleted.items():  # one line per topic, which may have many partitions
            _logger.info("deleting %d partitions of %s (%s): %s", len(numbers), name, numbers[:100], why)
        self._orphan_strays(delta)
        self._create_pending_logs()

    def apply_snapshot(self, delta: ImageDelta) -> None:
        """Apply a metadata snapshot. Replicas that it lacks are no longer served, but stay on disk."""
        self._take(delta)
        for image, error in self._removed_replicas(delta):
            if self._retire(image, error):
                _logger.warning(
                    "a metadata snapshot no longer assigns %s-%d (topic id %s) to this broker; its data is "
                    "kept but not served",
                    topic_of(delta, image),
                    image.partition,
                    image.topic_id.hex(),
                )
        self._orphan_strays(delta)
        self._create_pending_logs()

    def _take(self, delta: ImageDelta) -> None:
        self._image = delta.after
        for topic_id in delta.changed_settings:
            self._change_settings(delta.after.topics[topic_id])
        for pointer in delta.changed_tiers:
            if (partition := self._partitions.get((pointer.topic_id, pointer.partition))) is not None:
                self._update_tier(partition)
        for image in affected_replicas(delta, self._partitions, broker_id=self._broker_id):
            key, is_new_directory = _key(image), has_new_directory(delta, image, self._broker_id)
            has_log = self._logs.get(*key) is not None
            if is_new_directory and not has_log:  # an earlier assignment to another directory is obsolete
                self._failed.pop(key, None)
                self._pending_logs[key] = (image, True)
            elif has_log or key in self._failed:
                self._host(image, is_new_directory=is_new_directory)
            else:
                self._pending_logs.setdefault(key, (image, False))

    def _create_pending_logs(self) -> None:
        """Create the logs of a few newly assigned replicas, and schedule the rest for later.

        This keeps a large topic from blocking the event loop. If a request arrives for a replica that is
        still waiting, `find` creates its log immediately.
        """
        for key in list(islice(self._pending_logs, LOGS_AT_ONCE)):
            self._create_pending_log(key)
        if self._pending_logs and not self._more_is_due:
            self._more_is_due = True
            asyncio.get_running_loop().call_later(0.001, self._create_more_logs)

    def _create_more_logs(self) -> None:
        self._more_is_due = False
        self._create_pending_logs()

    def _create_pending_log(self, key: Key) -> None:
        """Create a new replica's log, using the metadata that first assigned the replica to this broker.

        Later metadata may expect the replica to have records, and an empty log would then look like data
        loss.
        """
        if key in self._pending_logs:
            first, is_new_directory = self._pending_logs.pop(key)
            self._host(first, self._image.partition(*key), is_new_directory=is_new_directory)

    def _host(
        self, image: PartitionImage, newest: PartitionImage | None = None, *, is_new_directory: bool = False
    ) -> None:
        """Open a replica's log if necessary, and make the replica leader or follower.

        `image` is the metadata for opening the log. If `newest` is given, it decides the role instead.
        """
        partition = self._partitions.get(_key(image))
        if partition is not None and not self._replica_logs.is_in_assigned_directory(partition.log, image):
            self._retire(image, self._not_hosted_here(image))
            partition = None
        partition = partition or self._open(image, is_new_directory=is_new_directory)
        if partition is not None:
            self._assign(partition, newest or image)

    def _open(self, image: PartitionImage, *, is_new_directory: bool) -> Partition | None:
        key, topic = _key(image), self._image.topics[image.topic_id]
        is_new_directory = is_new_directory or key in self._new_directories
        try:
            hosted = self._replica_logs.open(topic, image, is_new_directory=is_new_directory)
        except StreamkeepError as error:
            if str(error) != str(self._failed.get(key)):
                level = logging.INFO if isinstance(error, RemovalPendingError) else logging.ERROR
                _logger.log(level, "cannot open replica %s-%d: %s", topic.name, image.partition, error)
            self._failed[key] = error
            if is_new_directory:
                self._new_directories.add(key)
            return None
        self._failed.pop(key, None)
        self._new_directories.discard(key)
        partition = self._partitions[key] = self._make_partition(hosted.log)
        partition.is_internal = topic.internal
        partition.log.is_compaction_held = stops_compaction(topic.hold)
        if hosted.is_lost or (hosted.log.is_doubted and not hosted.log.defects):
            self._reports.damaged(partition, Damage.LOST)
        elif hosted.log.defects:
            self._reports.damaged(partition)
            if self._logs.is_incomplete(hosted.log):
                self._runner.keep_incomplete(hosted.log)
        elif hosted.log.hole_at_start:
            partition.log_damaged(hosted.log.hole_at_start)
        return partition

    def _found_corrupt(self, partition: Partition) -> None:
        self._reports.damaged(partition)
        self.unreadable.add(partition.log)
        partition.was_corrupt = True

    def _make_partition(self, log: PartitionLog) -> Partition:
        partition = Partition(
            log,
            logs=self._logs,
            cycle=self._cycle,
            clock=self._clock,
            broker_id=self._broker_id,
            replica_lag_ms=self._replica_lag_ms,
        )
        partition.on_isr_due = self._on_isr_due
        partition.on_damaged = self._found_corrupt
        partition.on_truncated = self.reconsider
        partition.on_leadership = self.on_leadership
        return partition

    def _assign(self, partition: Partition, image: PartitionImage) -> None:
        """Give the replica its topic's mirroring and tiering state, and have it take its next step."""
        mirror = self._mirrors.find(self._image.topics[image.topic_id], image.partition)
        if mirror is not None:
            partition.set_mirror(mirror)
        self._update_tier(partition)
        self._runner.advance(partition, image, leader_hint(self._image, image), brokers=self._image.brokers)

    def reconsider(self, key: Key) -> None:
        """Open the replica if necessary, and decide its next step again, because one of its facts changed."""
        image = self._image.partition(*key)
        if image is not None and self._broker_id in image.replicas and key not in self._pending_logs:
            self._host(image)

    def _update_tier(self, partition: Partition) -> None:
        if self.tiers is not None:
            partition.tier = self.tiers.update(partition, self._image)

    def _change_settings(self, topic: TopicImage) -> None:
        try:
            settings = settings_in_force(topic)
        except (UnknownSettingError, InvalidSettingError) as error:
            _logger.error("ignoring invalid settings for topic %s: %s", topic.name, error)
            return
        for image in topic.partitions:
            partition = self._partitions.get(_key(image))
            if partition is not None:
                partition.log.is_compaction_held = stops_compaction(topic.hold)
                partition.change_settings(settings)
                self._update_tier(partition)

    # --- removed replicas ---

    def _removed_replicas(self, delta: ImageDelta) -> Iterator[tuple[PartitionImage, StreamkeepError]]:
        """Yield each partition that a metadata change deletes or places on other brokers.

        Each comes with the error to send to its clients.
        """
        for topic, image in removed(delta):
            yield image, UnknownTopicError(f"topic {topic.name} was deleted")
        for image in moved_away(delta, self._broker_id):
            yield image, self._not_hosted_here(image)

    def _retire(self, image: PartitionImage, error: StreamkeepError) -> bool:
        """Stop hosting the partition, and fail its pending requests with `error`.

        Returns False if the partition was not assigned to this broker.
        """
        key = _key(image)
        self._new_directories.discard(key)
        failed = self._failed.pop(key, None) or self._pending_logs.pop(key, None)
        partition = self._partitions.pop(key, None)
        if partition is None:
            return failed is not None
        self._following.leave(partition, leader_hint(self._image, image))
        self._reports.forget(partition)
        partition.resign(error)
        partition.end_readers(error)
        if self.tiers is not None:
            self.tiers.forget(key)
        return True

    def _orphan_strays(self, delta: ImageDelta) -> None:
        """Set aside the logs that a forced recovery of the metadata quorum has taken from this broker."""
        if delta.before.cluster_epoch != delta.after.cluster_epoch:
            remove_strays(self._logs, self._image, self._broker_id)

    # --- disk and process events ---

    def storage_failed(self, directory: LogDirectory) -> None:
        """Fail the pending appends of logs in a directory that went offline."""
        for partition in self:
            if self._logs.directory_of(partition.log) is directory:
                partition.storage_failed(StorageFailedError(f"{partition.name}: {directory.reason}"))

    def storage_recovered(self) -> None:
        """Try again to open the replicas that failed to open, now that a log directory is usable again."""
        for key in list(self._failed):
            self.reconsider(key)

    def resign_all(self, error: StreamkeepError) -> None:
        """Resign from all partitions at shutdown, failing their pending requests with `error`."""
        for partition in self:
            partition.resign(error)

    async def stop(self) -> None:
        """Stop creating new replicas' logs, and cancel the repairs of replicas."""
        self._pending_logs.clear()
        await self._runner.stop()

    def _not_hosted_here(self, image: PartitionImage) -> NotLeaderError:
        topic = self._image.topics[image.topic_id]
        hint = leader_hint(self._image, image)
        message = f"broker {self._broker_id} does not host {topic.name}-{image.partition}"
        return NotLeaderError(message, leader=hint)


def _key(image: PartitionImage) -> Key:
    return image.topic_id, image.partition
