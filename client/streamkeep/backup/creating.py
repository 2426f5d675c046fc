"""Creates a backup: it takes a restore point, waits until the bucket has its records, and stores it."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import partial
from typing import Final, NoReturn

from streamkeep._cluster.client import Client
from streamkeep.admin.access import stored_acls
from streamkeep.admin.settings import carried_settings, has_undecided_tier
from streamkeep.backup import plans, stored, tiers, units
from streamkeep.backup.archive import Archive, Backup, in_parallel
from streamkeep.backup.attempts import Attempt, reported_attempt
from streamkeep.backup.defaults import chosen_defaults
from streamkeep.backup.earlier import Earlier, has_gone_on_without, other_clusters_with_records, read_earlier
from streamkeep.backup.pieces import MismatchError, Piece
from streamkeep.backup.reports import BackupError, BackupInfo, Progress, no_progress
from streamkeep.backup.verdicts import Verdict, verdict_of
from streamkeep.mirror.catalog import admin_of, describe_topics
from streamkeep.mirror.config import DRILL_PREFIX, STATE_PREFIX
from streamkeep.mirror.planning import is_tiered
from streamkeep.mirror.progress.points import covers, partitions_of
from streamkeep.mirror.progress.queue_states import partial_queues
from streamkeep.mirror.sources.cluster import QUEUE_STATE_BYTES, WHOLE_QUEUE_BYTES, source_topic
from streamkeep.mirror.sources.packed import PointTaker
from streamkeep.mirror.sources.source import SourceTopic
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.authorization.terms import EXPORT_USERS
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import (
    AuthorizationFailedError,
    StreamkeepError,
    UnknownTopicError,
)
from streamkeep_common.findings import listed
from streamkeep_common.image.access import quota_to_record
from streamkeep_common.limits import ID_BYTES
from streamkeep_common.progress import OnProgress, ignore_progress
from streamkeep_common.seams.bucket import BucketOpener, ObjectArchivedError
from streamkeep_common.seams.buckets import opening
from streamkeep_common.settings.topic import TIER_SETTINGS
from streamkeep_common.tier.keeping import needed_since_ms
from streamkeep_common.tier.manifests import first_to_be_archived
from streamkeep_proto.v1.backup_pb2 import BackupDefaults, BackupScope, StoredBackup
from streamkeep_proto.v1.coordinator_pb2 import DescribeTierResponse, LeaseBackupRequest, TopicInfo
from streamkeep_proto.v1.metadata_pb2 import (
    BACKUP_FAILED,
    BACKUP_NOT_NEEDED,
    BACKUP_PARTIAL,
    BACKUP_WHOLE,
    TierRecord,
)
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint, TakeRestorePointRequest

MAX_WAIT_S: Final = 1_800.0
"""The longest lease."""
_POLL_S: Final = 0.25
_RELEASE_S: Final = 5.0
_WAITING_SHARE: Final = 0.25
"""The share of the delete delay after which a backup that has waited takes a new restore point."""
_TIER_THEM: Final = "Run `streamctl topic alter TOPIC --set tier=on` for each that needs backups."
_OUTCOMES: Final = {
    Verdict.WHOLE: BACKUP_WHOLE,
    Verdict.PARTIAL: BACKUP_PARTIAL,
    Verdict.BEFORE_RESTORE: BACKUP_NOT_NEEDED,
}
"""What health is told of a new backup."""

_logger = get_logger(__name__)


async def create_backup(
    client: Client,
    open_bucket: BucketOpener = opening.open_bucket,
    *,
    topics: Collection[str] = (),
    exclude: Collection[str] = (),
    wait_s: float = MAX_WAIT_S,
    require_erasure: bool = False,
    users: bool = False,
    progress: Progress = no_progress,
    on_upload: OnProgress = ignore_progress,
) -> BackupInfo:
    """Back up the topics that match `topics` (default: all) and not `exclude`, in which `*` matches any text.

    `open_bucket` is given the URL of the cluster's bucket. Backups that have expired are removed from it.
    `progress` counts the partitions that have been uploaded, and `on_upload` their offsets.
    Topics with `tier=off` are left out, with a warning. Raises BackupError if no topic remains, or if the
    records are not uploaded within `wait_s`. If only some topics of the whole cluster are at fault, the
    others first get a partial backup, which may take half as long again.

    A topic with `max_compaction_lag_ms` is uploaded afresh if compaction has removed values from it. If that
    outlasts `wait_s`, the backup uses its earlier objects and names it in `unerased_topics`. With
    `require_erasure`, that raises BackupError instead.

    With `users`, the backup has the verifiers of all users' passwords but those of super users. If the
    cluster refuses to export them, it is made without them, and has a warning.
    """
    if isinstance(topics, str) or isinstance(exclude, str):
        raise TypeError("topics and exclude must be collections of patterns, not strings")
    if not 0 < wait_s <= MAX_WAIT_S:
        raise ValueError(f"wait_s must be above 0 and at most {MAX_WAIT_S:g}, not {wait_s}")
    if not (url := await tiers.tier_url(client)):
        raise BackupError("the cluster has no bucket", advice="Give it one with `streamctl tier enable URL`.")
    async with (
        reported_attempt(client, is_of_cluster=not topics) as attempt,
        Archive(open_bucket(url), clock=client.clock, rng=client.rng) as archive,
    ):
        create = partial(
            _Creation, client, archive, topics, progress=progress, on_upload=on_upload, users=users
        )
        try:
            return await create(exclude, attempt=attempt).make(wait_s, require_erasure=require_erasure)
        except _FaultyTopicsError as fault:
            error, faulty = fault.error, fault.topics
        # Beside an operator's own partial backups, one that lacks even more would count as the newest.
        if topics or exclude or not faulty:
            raise error
        others = create(faulty, attempt=Attempt())  # For health, the attempt has still failed.
        try:
            name = (await others.make(wait_s / 2, require_erasure=require_erasure)).name
        except (_FaultyTopicsError, StreamkeepError) as second:
            _logger.info("could not back up the other topics either: %s", second)
            raise error from None
        raise BackupError(
            f"{error.message}; all topics but {listed(faulty)} are in the partial backup {name}",
            advice=error.advice,
        )


class _FaultyTopicsError(Exception):
    """Carries the `error` of a backup that may succeed without `topics`, of which there may be none."""

    def __init__(self, topics: Collection[str], message: str, advice: str) -> None:
        super().__init__(message)
        self.topics, self.error = sorted(topics), BackupError(message, advice=advice)


def erasure_warning(subject: str, topics: Collection[str]) -> str:
    """Return the warning for a backup that has these `unerased_topics`."""
    return (
        f"{subject} may hold erased values of {listed(topics)}, whose fresh upload did not finish in time; "
        "for a backup without them, run `streamctl backup create --require-erasure`"
    )


@dataclass(slots=True)
class _Draft:
    """A backup that could be stored. Its partitions get better pointers as their fresh uploads finish."""

    folder: str
    name: str
    content: StoredBackup
    unerased: dict[TopicPartition, int]
    """The partitions whose objects may have erased values, with their end offsets."""
    began_s: float
    sizes: dict[TopicPartition, int] = field(default_factory=dict)
    archived: dict[TopicPartition, str] = field(default_factory=dict)

    def used_share(self, now_s: float) -> float:
        """Return how much of the time has passed for which the brokers keep its objects."""
        return (now_s - self.began_s) * 1_000 / (self.content.expires_ms - self.content.point.time_ms)

    def with_pointers(self, pointers: Mapping[TopicPartition, TierRecord]) -> StoredBackup:
        content = StoredBackup()
        content.CopyFrom(self.content)
        topics = dict(zip((each.topic for each in content.point.topics), content.topics, strict=True))
        for each, pointer in pointers.items():
            topics[each.topic].pointers[each.partition].CopyFrom(pointer)
        return content

    def finish(self, archive: Archive) -> Backup:
        content = self.content
        content.size_bytes = sum(self.sizes.values())
        content.unerased_topics.extend(sorted({each.topic for each in self.unerased}))
        if content.unerased_topics:
            content.warnings.append(erasure_warning("the backup", content.unerased_topics))
        if archived := {each: problem for each, problem in self.archived.items() if problem}:
            content.warnings.append(f"{listed(archived)} cannot be restored yet: {min(archived.values())}")
        return Backup(archive, self.folder, self.name, content)


class _Creation:
    """The steps of one `create_backup`, which start over if the topics change beneath them."""

    def __init__(
        self,
        client: Client,
        archive: Archive,
        topics: Collection[str],
        exclude: Collection[str],
        *,
        progress: Progress,
        on_upload: OnProgress,
        attempt: Attempt,
        users: bool,
    ) -> None:
        self._client = client
        self._archive = archive
        self._patterns = topics
        self._exclude = exclude
        self._progress = progress
        self._on_upload = on_upload
        self._reported = attempt
        self._has_users = users
        self.is_empty_replacement = False
        """Whether the cluster never had a record, and shares its bucket with one that had."""
        self._mirrors: list[str] = []
        self._untiered: list[TopicInfo] = []
        self._described: dict[str, TopicInfo] = {}
        self._waiting: Collection[TopicPartition] = ()
        self._with_records: set[str] = set()
        self._last_error = ""
        self._draft: _Draft | None = None
        self._last_upload_share = math.inf

    async def make(self, wait_s: float, *, require_erasure: bool) -> BackupInfo:
        """Make the backup under a lease, and then remove the expired ones."""
        client, archive = self._client, self._archive
        await self.select()
        ending = LeaseBackupRequest(lease_id=client.rng.randbytes(ID_BYTES))
        is_made = False
        try:
            await tiers.lease(
                client, LeaseBackupRequest(lease_id=ending.lease_id, duration_ms=round(wait_s * 1_000))
            )
            backup = await self.run(wait_s, require_erasure=require_erasure)
            is_made = True
            verdict = verdict_of(backup.info, (), follows_another=self.is_empty_replacement)
            # Nobody has chosen to leave out what ACLs hide, so health must not pass over that.
            has_hidden_topics = backup.stored.scope.has_hidden_topics
            self._reported.outcome = BACKUP_FAILED if has_hidden_topics else _OUTCOMES[verdict]
            ending.is_complete = await _counts(archive, backup, verdict)
        finally:
            try:
                await tiers.lease(client, ending, timeout_s=None if is_made else _RELEASE_S)
            except StreamkeepError as error:
                _logger.warning(
                    "could not end the backup's lease, which expires within %g s: %s", wait_s, error
                )
        await _forget_expired(client, archive, backup)
        return backup.info

    async def select(self) -> list[SourceTopic]:
        """Return those of the selected topics that can be backed up. Raises BackupError if there are none."""
        found = self._described = await describe_topics(self._client, lambda each: self._selects(each.name))
        if unmatched := [it for it in self._patterns if not any(fnmatchcase(name, it) for name in found)]:
            raise BackupError(f"no topic matches {listed(unmatched)}", advice="Check the names and the ACLs.")
        # The end of a mirror may divide its source's transactions.
        topics = [source_topic(each) for each in found.values()]
        self._mirrors = [each.name for each in topics if each.mirror_of]
        own = [each for each in topics if not each.mirror_of]
        self._untiered = [found[each.name] for each in own if not is_tiered(found[each.name])]
        if not (tiered := [each for each in own if is_tiered(found[each.name])]):
            self._refuse_to_back_up_nothing()
        return tiered

    def _refuse_to_back_up_nothing(self) -> NoReturn:
        if not any(map(has_undecided_tier, self._untiered)):
            self._reported.outcome = BACKUP_NOT_NEEDED
        if self._untiered:
            names = listed(each.name for each in self._untiered)
            raise BackupError(
                f"there is no topic to back up, because {names} have tier=off", advice=_TIER_THEM
            )
        advice = "Mirrors are backed up in their source." if self._mirrors else "Create one first."
        raise BackupError("there is no topic to back up", advice=advice)

    async def run(self, wait_s: float, *, require_erasure: bool) -> Backup:
        try:
            async with asyncio.timeout(wait_s):
                while (draft := await self._try()) is None:
                    await self._client.clock.sleep(_POLL_S)
        except TimeoutError:
            if (draft := self._draft) is None or (require_erasure and draft.unerased):
                raise await self._too_slow(wait_s) from None
            if draft.used_share(self._client.clock.monotonic()) >= 1:  # the sweep may have begun
                await self._check(draft, draft.content, list(draft.sizes))
        backup = draft.finish(self._archive)
        await backup.store()
        return backup

    async def _too_slow(self, wait_s: float) -> _FaultyTopicsError:
        waiting, what = self._waiting, "uploaded"
        advice = (
            "The uploads go on, so run this again when they have caught up. See `streamctl tier status`, and "
            "`streamctl transaction list` for open transactions."
        )
        if self._draft is not None:
            waiting, what = self._draft.unerased, "uploaded afresh, without the erased values"
            advice = (
                "That upload goes on. Run this again at once to keep waiting for it: after its end, "
                "compaction resumes and may make another one necessary."
            )
        reasons = [f"{listed(waiting)} had not been {what}"] if waiting else []
        reasons += sorted(await tiers.upload_problems(self._client, waiting))[:5]
        why = "; ".join(filter(None, [*reasons, self._last_error])) or "the cluster or the bucket is slow"
        message = f"no whole backup was made within {wait_s:g} s: {why}"
        return _FaultyTopicsError(self._stuck_topics(), message, advice)

    def _stuck_topics(self) -> set[str]:
        """Return the topics that have no leader for a partition, or whose uploads alone have not ended."""
        offline = {
            name
            for name, topic in self._described.items()
            if is_tiered(topic) and not all(each.leader for each in topic.partitions)
        }
        behind = {each.topic for each in self._waiting}
        return (offline | behind) if behind < self._with_records else offline

    async def _try(self) -> _Draft | None:
        try:
            return await self._attempt()
        except StreamkeepError as error:
            if not (error.retriable or isinstance(error, MismatchError | UnknownTopicError)):
                raise
            _logger.info("starting the backup over: %s", error.message)
            self._last_error = error.message
            return None

    async def _attempt(self) -> _Draft | None:
        client, began_s = self._client, self._client.clock.monotonic()
        predecessors = (await tiers.describe_tier(client)).predecessors
        request = TakeRestorePointRequest(
            topic_ids=[each.topic_id for each in await self.select()],
            groups=["*"],
            exclude_groups=[f"{STATE_PREFIX}*", f"{DRILL_PREFIX}*"],
            queue_state_bytes=QUEUE_STATE_BYTES,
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
        pointers = await self._upload(point, own)
        tier = await tiers.describe_tier(client)
        if tier.predecessors != predecessors:  # The point may be from before that restore.
            return None
        content = await self._describe(point, topics, pointers, folder, tier)
        bounded = {name for name in topics if _has_compaction_lag(self._described[name])}
        unerased = {
            each: at.end_offset
            for each, at in partitions_of(point)
            if each.topic in bounded and each in pointers and pointers[each].is_backup_only
        }
        name = stored.new_name(point.time_ms, client.rng)
        draft = _Draft(folder, name, content, unerased, began_s)
        # The delete delay runs from the point. After a long upload, a new point needs only a short one.
        before, self._last_upload_share = self._last_upload_share, draft.used_share(client.clock.monotonic())
        if 2 * _WAITING_SHARE < self._last_upload_share < before / 2:
            return None
        await self._check(draft, content, pointers)
        self._draft = draft
        return draft if await self._erase(draft, own) else None

    async def _erase(self, draft: _Draft, folder: str) -> bool:
        """Wait for the fresh uploads, and use their objects. Returns False if the draft gets too old."""
        clock = self._client.clock
        while draft.unerased:
            erasing = await tiers.upload_now(self._client, draft.unerased, erases=True)
            if ends := {each: end for each, end in draft.unerased.items() if each not in erasing}:
                found = await self._pointers(draft.content.point, ends, folder)
                erased = {each: it for each, it in found.items() if it.end_offset >= ends[each]}
                await self._check(draft, draft.with_pointers(erased), erased)
                draft.unerased = {each: end for each, end in draft.unerased.items() if each not in erased}
            if draft.unerased:
                if draft.used_share(clock.monotonic()) > _WAITING_SHARE:
                    return False
                await clock.sleep(_POLL_S)
        return True

    async def _check(
        self, draft: _Draft, content: StoredBackup, partitions: Collection[TopicPartition]
    ) -> None:
        """Give the draft this content, having checked that the bucket has the objects of `partitions`."""
        backup = Backup(self._archive, draft.folder, draft.name, content)
        sizes, archived = dict(draft.sizes), dict(draft.archived)
        absent: dict[str, str] = {}

        async def check(partition: TopicPartition) -> None:
            pieces = await backup.pieces(partition)
            if absences := await backup.absences(partition, pieces):
                absent[partition.topic] = next(iter(absences))
                return
            sizes[partition] = sum(each.size_bytes for each in pieces)
            archived[partition] = await self._archive.request(partial(self._probe, draft.folder, pieces))

        await in_parallel(check, partitions)
        if absent:
            raise _FaultyTopicsError(
                absent,
                f"no whole backup was made, because {absent[min(absent)]}",
                "Put the object back from a copy, or run `streamctl tier repair`.",
            )
        draft.content, draft.sizes, draft.archived = content, sizes, archived

    async def _probe(self, folder: str, pieces: Collection[Piece]) -> str:
        """Return a message if the oldest objects are archived, which a listing does not show."""
        probed = first_to_be_archived([each.entry for each in pieces if each.entry is not None])
        try:
            for piece in (each for each in pieces if each.entry in probed):
                await self._archive.bucket.get_range(folder + piece.name, 0, 1)
        except ObjectArchivedError as error:
            return str(error)
        return ""

    async def _upload(self, point: RestorePoint, folder: str) -> dict[TopicPartition, TierRecord]:
        """Return the first pointer that is seen to reach the point, for each partition that has records."""
        ends = {
            each: at.end_offset for each, at in partitions_of(point) if at.log_start_offset < at.end_offset
        }
        total = len(ends)
        pointers: dict[TopicPartition, TierRecord] = {}
        self._waiting, self._with_records = ends, {each.topic for each in ends}
        left = {
            each: at.end_offset - at.log_start_offset for each, at in partitions_of(point) if each in ends
        }
        offsets = sum(left.values())
        while ends:
            self._progress(len(pointers), total)
            await tiers.upload_now(self._client, ends, erases=False)
            await self._client.clock.sleep(_POLL_S)
            for each, pointer in (await self._pointers(point, ends, folder)).items():
                left[each] = min(left[each], max(0, ends[each] - pointer.end_offset))
                if not left[each]:
                    pointers[each] = pointer
                    del ends[each]
            self._on_upload(offsets - sum(left.values()), offsets)
        self._progress(total, total)
        return pointers

    async def _pointers(
        self, point: RestorePoint, ends: Mapping[TopicPartition, int], folder: str
    ) -> dict[TopicPartition, TierRecord]:
        """Return the current pointers of the partitions in `ends`, unless they are moving to `folder`."""
        ids, found = {each.topic: each.topic_id for each in point.topics}, {}
        for topic in (await tiers.describe_tier(self._client, sorted({it.topic for it in ends}))).topics:
            if topic.topic_id != ids.get(topic.name):
                raise UnknownTopicError(f"topic {topic.name} was deleted during the backup")
            for pointer in topic.pointers:
                each = TopicPartition(topic.name, pointer.partition)
                if each not in ends or (pointer.manifest and pointer.folder != folder):
                    continue
                if not pointer.manifest and pointer.end_offset >= ends[each]:
                    raise MismatchError(f"the records of {each} were deleted during the backup")
                found[each] = pointer
        return found

    async def _describe(
        self,
        point: RestorePoint,
        topics: Mapping[str, SourceTopic],
        pointers: Mapping[TopicPartition, TierRecord],
        folder: str,
        tier: DescribeTierResponse,
    ) -> StoredBackup:
        admin = admin_of(self._client)
        earlier = await read_earlier(self._archive, folder, tier.predecessors)
        acls = await stored_acls(self._client)
        backup = StoredBackup(
            version=stored.VERSION,
            point=point,
            acls=(each for each in acls if each.operation != EXPORT_USERS),
            export_acls=(each for each in acls if each.operation == EXPORT_USERS),
            quotas=map(quota_to_record, await admin.list_quotas()),
            users=await admin.list_users(),
            expires_ms=point.time_ms + tier.store.delete_delay_ms,
            defaults=BackupDefaults(settings=chosen_defaults(await admin.describe_topic_settings())),
        )
        for each in point.topics:
            topic = topics[each.topic]
            backup.topics.add(
                origin_id=topic.origin_id,
                generation=topic.generation,
                gaps=topic.gaps,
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
        unrestored = self._unrestored(earlier)
        # Until its restore has ended, a replacement without records of its own is as empty as before.
        if not (unrestored and stored.is_empty(backup)):
            backup.predecessors.extend(earlier.predecessors)
        await self._add_omissions(backup, folder, topics, earlier, unrestored)
        await self._add_verifiers(backup)
        await self._check_for_lost_cluster(backup, folder)
        return backup

    def _unrestored(self, earlier: Earlier) -> list[str]:
        """Return the topics that the restore of the predecessor's backup has yet to make writable."""
        restored = [each.backup for each in earlier.predecessors[-1:]]
        links = {name: self._described[name].mirror.link for name in self._mirrors}
        return [name for name, link in links.items() if plans.backup_in_link(link) in restored]

    async def _add_verifiers(self, backup: StoredBackup) -> None:
        try:
            if self._has_users:
                backup.verifiers.extend((await admin_of(self._client).export_users()).users)
        except AuthorizationFailedError as error:
            backup.warnings.append(f"the backup lacks the users' passwords: {error.message}. {error.advice}")

    async def _check_for_lost_cluster(self, backup: StoredBackup, folder: str) -> None:
        """Warn if this may be a replacement that has yet to be restored. Its backup protects nothing."""
        others = await other_clusters_with_records(self._archive, folder) if stored.is_empty(backup) else []
        self.is_empty_replacement = bool(others)
        if others:
            backup.warnings.append(
                f"the backup does not count, because its topics never had a record, while those in "
                f"{listed(others)} have some; if this cluster replaces one of them, restore that one's backup"
            )

    async def _add_omissions(
        self,
        backup: StoredBackup,
        folder: str,
        selected: Collection[str],
        earlier: Earlier,
        unrestored: Collection[str],
    ) -> None:
        point = backup.point
        others, mirrors = await self._unselected()
        # No backup could have a topic with tier=off, so one that lacks only those is the best there is.
        left_out = [name for name, each in others.items() if is_tiered(each)]
        lost = earlier.lost_mirrors(mirrors.difference(unrestored))
        hidden, hidden_untiered = await self._hidden_topics() if backup.acls else (set(), 0)
        is_otherwise_whole = not (left_out or hidden or unrestored)
        if lost and is_otherwise_whole and await has_gone_on_without(self._archive, folder, lost, point):
            lost = []  # A prune still keeps the last copy of each of `mirrors`.
        scope = BackupScope(
            left_out=sorted([*left_out, *lost, *unrestored]),
            has_hidden_topics=bool(hidden),
            mirrors=sorted(mirrors),
        )
        if (scope.left_out or hidden) and earlier.last_whole is not None:
            scope.last_whole.CopyFrom(earlier.last_whole)
        backup.scope.CopyFrom(scope)
        lacking = [*others, *(each.name for each in self._untiered)]
        backup.warnings.extend(_untiered_warnings(self._untiered))
        backup.warnings.extend(_hiding_warnings(hidden, hidden_untiered))
        backup.warnings.extend(await units.divided_by_backup(self._client, selected, lacking, point))
        backup.warnings.extend(_mirror_warnings(self._mirrors, lost, unrestored))
        if point.hidden_groups:
            backup.warnings.append(
                f"the backup leaves out {point.hidden_groups} groups that ACLs hid from it"
            )
        backup.warnings.extend(
            f"the backup lacks the whole state of queue {name}, so a restore may repeat up to {jobs:,} "
            "finished jobs; upgrade the brokers"
            for name, jobs in partial_queues(point, {})
        )

    async def _unselected(self) -> tuple[dict[str, TopicInfo], set[str]]:
        """Return the writable topics that the caller has not selected, and the names of all mirrors."""
        unselected = await describe_topics(
            self._client, lambda it: not (plans.is_local(it.name) or self._selects(it.name))
        )
        others = {name: each for name, each in unselected.items() if not source_topic(each).mirror_of}
        return others, {*self._mirrors, *unselected}.difference(others)

    async def _hidden_topics(self) -> tuple[set[str], int]:
        """Return the tiered topics that this client may not describe. Of the others, it learns the number."""
        admin = admin_of(self._client)
        before = (await admin.describe_cluster()).topics
        tiered = {each.name for each in (await tiers.describe_tier(self._client, all_topics=True)).topics}
        visible = {each.name for each in await admin.list_topics()}
        total = min(before, (await admin.describe_cluster()).topics)  # Topics may come and go meanwhile.
        may_select_others = not self._patterns or not visible.issuperset(self._patterns)
        untiered = max(0, total - len(visible | tiered)) if may_select_others else 0
        return set(filter(self._selects, tiered - visible)), untiered

    def _selects(self, topic: str) -> bool:
        is_wanted = any(map(partial(fnmatchcase, topic), self._patterns or ["*"]))
        return (
            is_wanted
            and not plans.is_local(topic)
            and not any(map(partial(fnmatchcase, topic), self._exclude))
        )


def _untiered_warnings(topics: Collection[TopicInfo]) -> Iterator[str]:
    undecided = {each.name for each in topics if has_undecided_tier(each)}
    if undecided:
        yield (
            f"the backup lacks {listed(undecided)}, which are not uploaded although nobody has set tier=off; "
            "upload all such topics with `streamctl cluster defaults --set tier=on`, or set `tier` for each"
        )
    if chosen := {each.name for each in topics} - undecided:
        yield f"the backup leaves out {listed(chosen)}, which are set to tier=off"


def _hiding_warnings(tiered: Collection[str], untiered: int) -> Iterator[str]:
    if tiered:
        yield f"the backup leaves out {listed(tiered)}, which ACLs hid from it"
    if untiered:
        yield f"ACLs hid topics with tier=off from the backup, which leaves them out: {untiered}"


def _mirror_warnings(
    mirrors: Collection[str], lost: Collection[str], unrestored: Collection[str]
) -> Iterator[str]:
    if mirrors:
        yield f"the backup leaves out the mirrors {listed(mirrors)}"
    if lost:
        yield (
            f"the backup is partial, because {listed(lost)} have become mirrors since the last whole one; "
            "back them up in their source"
        )
    if unrestored:
        yield (
            f"the backup is partial, because the restore of {listed(unrestored)} has not ended; if it was "
            "interrupted, run it again"
        )


def _has_compaction_lag(topic: TopicInfo) -> bool:
    return any(each.name == "max_compaction_lag_ms" and each.value != "-1" for each in topic.settings)


def _settings_of(topic: TopicInfo) -> dict[str, str]:
    """Return the values in effect. A retention that a restore has suspended is saved as it will be."""
    tiering = {it.name: it.value for it in topic.settings if it.name in TIER_SETTINGS and not it.is_default}
    return carried_settings(topic) | tiering | plans.held_limits(topic)


async def _counts(archive: Archive, backup: Backup, verdict: Verdict) -> bool:
    """Return whether the backup counts for the alert. Beside whole ones, a partial one does not."""
    if verdict is not Verdict.PARTIAL:
        return verdict is Verdict.WHOLE
    try:
        return not await archive.has_whole_backup(backup.folder.removesuffix("/"))
    except BackupError as error:
        _logger.warning("could not read the earlier backups: %s", error.message)
        return False


async def _forget_expired(client: Client, archive: Archive, newest: Backup) -> None:
    """Remove the backups whose objects the brokers may have deleted. A failure is only logged."""
    try:
        tier = await tiers.describe_tier(client)
        before_ms = min(needed_since_ms(tier.store, tier.time_ms), newest.info.time_ms)
        await archive.forget(newest.folder.removesuffix("/"), before_ms=before_ms)
    except StreamkeepError as error:
        _logger.warning("could not remove the expired backups: %s", error.message)
