"""Summarizes the polled state of the cluster by topic and by group, and computes rates between polls.

This module performs no I/O.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from streamctl.console.history import DISK, LAG, RATE, History
from streamctl.console.queue_series import QueueSeries
from streamctl.reports import health_kinds as kinds
from streamctl.reports.group_health import NEVER_COMMITTED
from streamctl.reports.group_rates import Rates
from streamctl.reports.groups import GroupView, state_text, unit_of
from streamctl.reports.health import ClusterState, held_back, problems
from streamctl.reports.problems import Problem
from streamctl.reports.queue_pace import pace_state
from streamctl.reports.unknown import UNKNOWN
from streamctl.reports.unseen import hidden_offline
from streamctl.selection.topic_names import internal_topics
from streamkeep import StreamkeepError, TopicPartition
from streamkeep.admin.tier_status import PartitionTier, TierStatus
from streamkeep_common.offset_gaps import count_outside, known_gaps
from streamkeep_proto.v1.broker_pb2 import LogDir, LogDirReplica
from streamkeep_proto.v1.coordinator_pb2 import BrokerInfo, TopicInfo
from streamkeep_proto.v1.queues_pb2 import QueueInfo
from streamkeep_proto.v1.raft_pb2 import DescribeQuorumResponse

MIN_INTERVAL_S = 1.0
"""The minimum time between two polls of the cluster for computing a rate from them."""
MAX_INTERVAL_S = 90.0
"""If two polls of the cluster are further apart than this, the rate charts show a gap."""
TREND_S = 30.0
"""A group's rates are averaged over this long, because its offsets advance only when it commits."""
THE_CLUSTER, ALL_TOPICS, ALL_GROUPS = "the cluster", "all topics", "all groups"


@dataclass(frozen=True, slots=True)
class Reading:
    """The state of the cluster as read in one poll.

    `leaders` has the leader replica's state for each partition whose leader responded. `overdue` has the
    groups with unread records that are older than a minute, each with the reason why it is stuck, if it is.
    `groups_error` says why some or all groups and queues could not be read. `unmeasured` has the groups whose
    lag is unknown whatever their partitions show, each with its number of members.
    """

    time_s: float
    state: ClusterState
    leaders: Mapping[TopicPartition, LogDirReplica]
    groups: Sequence[GroupView] = ()
    overdue: Mapping[str, str] = field(default_factory=dict)
    groups_error: str = ""
    queues: Sequence[QueueInfo] = ()
    unmeasured: Mapping[str, int] = field(default_factory=dict)
    denied: Sequence[str] = ()
    """What the console's own account may not describe, such as ALL_TOPICS."""


@dataclass(frozen=True, slots=True)
class TopicSummary:
    """A topic's totals. `records` is computed from offsets, so it includes markers and compacted records.

    `size_bytes` counts each record once, even if it is only in the bucket. `disk_bytes` counts all replicas.
    """

    name: str
    partitions: int
    replicas: int
    records: int | None
    size_bytes: int | None
    disk_bytes: int | None
    rate: float | None
    is_internal: bool
    is_moving: bool


@dataclass(frozen=True, slots=True)
class GroupSummary:
    """A group's totals. `lag` is None if its offsets, or those of one of its partitions, are unknown."""

    name: str
    state: str
    members: int
    topics: Sequence[str]
    lag: int | None
    rates: Rates | None
    is_overdue: bool
    obstacle: str = ""
    """Why the group is stuck, or "" if it is not known to be."""
    lag_by_topic: Mapping[str, int] = field(default_factory=dict)
    is_partial: bool = False
    """Whether topics were left out. The history is that of the whole group, and must then not be shown."""
    pace_state: str = ""
    """Whether the group is a queue that is "limited" or "paused"."""
    is_bound: bool = False
    """Whether `lag` is only an upper bound."""
    unit: str = "record"
    """What `lag` counts."""

    def within(self, topics: Collection[str]) -> GroupSummary:
        """Return the totals of these topics alone. Their rates and progress are unknown."""
        seen = {name: lag for name, lag in self.lag_by_topic.items() if name in topics}
        if len(seen) == len(self.lag_by_topic):
            return self
        return replace(
            self,
            topics=sorted(seen),
            lag=None if self.lag is None else sum(seen.values()),
            rates=None,
            is_overdue=False,
            obstacle="",
            pace_state="",
            lag_by_topic=seen,
            is_partial=True,
        )

    def unread(self) -> GroupSummary:
        """Return what can still be said of a group that the latest poll has not read."""
        return replace(
            self, state=UNKNOWN, lag=None, rates=None, is_overdue=False, obstacle="", pace_state=""
        )

    @property
    def is_falling_behind(self) -> bool:
        """Whether the group has members and unread records older than a minute, and is stuck or loses ground.

        `cluster health` reports groups by the same criteria.
        """
        return bool(self.members) and self.is_overdue and (self.loses_ground or bool(self.obstacle))

    @property
    def loses_ground(self) -> bool:
        """Whether the lag grows. That is not known of a group that has never committed."""
        is_growing = self.rates is not None and self.rates.in_per_s > self.rates.out_per_s
        return is_growing and self.obstacle != NEVER_COMMITTED


@dataclass(frozen=True, slots=True)
class Scope:
    """The parts of the cluster that one user is authorized to describe."""

    topics: Collection[str] = ()
    groups: Collection[str] = ()
    cluster: bool = False
    groups_error: str = ""
    """Why `groups` may lack some that the user may describe."""


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A summary of the cluster's state at `time_s`, from which the console's pages are built.

    `held_back` lists the partitions in which an open transaction blocks read-committed consumers.
    """

    time_s: float
    brokers: Sequence[BrokerInfo] = ()
    quorum: DescribeQuorumResponse = field(default_factory=DescribeQuorumResponse)
    log_dirs: Mapping[int, Sequence[LogDir]] = field(default_factory=dict)
    topics: Mapping[str, TopicSummary] = field(default_factory=dict)
    groups: Mapping[str, GroupSummary] = field(default_factory=dict)
    problems: Sequence[Problem] = ()
    held_back: Sequence[TopicPartition] = ()
    tier: TierStatus | None = None
    groups_error: str = ""
    """Why groups may be missing, apart from ACLs."""
    denied: Sequence[str] = ()
    """What the console's own account may not describe."""
    hides_topics: bool = False
    """Whether ACLs may hide topics, from the console or from the user."""
    is_stale: bool = False

    @property
    def hides_groups(self) -> bool:
        """Whether ACLs may hide groups. Whoever may describe the cluster can list them all."""
        return not self.quorum.cluster_id

    @property
    def lacks_topics(self) -> bool:
        return self.hides_topics or self.is_stale

    @property
    def lacks_groups(self) -> bool:
        return self.hides_groups or bool(self.groups_error) or self.is_stale

    def stale(self) -> Snapshot:
        """Return the snapshot with its names, but without the figures that may have changed since."""
        topics = {
            name: replace(each, records=None, size_bytes=None, disk_bytes=None, rate=None)
            for name, each in self.topics.items()
        }
        groups = {name: each.unread() for name, each in self.groups.items()}
        return replace(self, topics=topics, groups=groups, log_dirs={}, is_stale=True)

    def within(self, scope: Scope) -> Snapshot:
        """Return the snapshot without the parts outside a user's `scope`. Brokers are always kept."""
        return Snapshot(
            self.time_s,
            self.brokers,
            self.quorum if scope.cluster else DescribeQuorumResponse(),
            self.log_dirs if scope.cluster else {},
            {name: topic for name, topic in self.topics.items() if name in scope.topics},
            self._groups_within(scope),
            self._problems_within(scope),
            [each for each in self.held_back if each.topic in scope.topics],
            _tier_within(self.tier, scope),
            self.groups_error or scope.groups_error,
            self.denied,
            self.hides_topics or not scope.cluster or any(each not in scope.topics for each in self.topics),
        )

    def _groups_within(self, scope: Scope) -> dict[str, GroupSummary]:
        groups = {
            name: each.within(scope.topics) for name, each in self.groups.items() if name in scope.groups
        }
        if self.hides_topics and any(each not in self.topics for each in scope.topics):
            # Any group may read one of the topics that the user sees and the console does not.
            return {name: replace(each, lag=None, rates=None) for name, each in groups.items()}
        return groups

    def _problems_within(self, scope: Scope) -> list[Problem]:
        seen = [each.as_seen_with(topics=scope.topics, cluster=scope.cluster) for each in self.problems]
        hidden = [each for each, shown in zip(self.problems, seen, strict=True) if shown is None]
        if scope.cluster and (offline := sum(each.health_kind is kinds.NO_LEADER for each in hidden)):
            seen.append(hidden_offline(self.quorum.cluster_id, offline))
        return [each for each in seen if each is not None]


def _tier_within(tier: TierStatus | None, scope: Scope) -> TierStatus | None:
    if tier is None or not scope.cluster:
        return None
    return replace(tier, partitions=[each for each in tier.partitions if each.topic in scope.topics])


class Summarizer:
    """Turns each poll of the cluster into a `Snapshot`, and records its metrics in `history` for charts."""

    def __init__(self) -> None:
        self.history = History()
        self._latest = Snapshot(0.0)
        self._queues = QueueSeries()
        self._ends_s: float | None = None
        self._ends: dict[tuple[bytes, int], int] = {}
        self._progress: deque[tuple[float, dict[str, tuple[int, int]]]] = deque()
        """The recent polls, from which group rates are computed.

        Each has its time and, for each group, the sum of its partitions' end offsets and its lag.
        """

    def interrupt(self) -> None:
        """Record that a poll of the cluster failed, so that no rate is computed across the outage."""
        self._ends_s, self._ends = None, {}
        self._progress.clear()
        self._queues.interrupt()

    def add(self, reading: Reading) -> Snapshot:
        now_s = reading.time_s
        if self._ends_s is not None and not 0 <= now_s - self._ends_s <= MAX_INTERVAL_S:
            self.interrupt()
        since_s = now_s if self._ends_s is None else self._ends_s
        is_due = self._ends_s is None or now_s - since_s >= MIN_INTERVAL_S
        rates = self._topic_rates(reading, now_s - since_s) if is_due else self._latest_rates()
        state = reading.state
        unread = (
            [kinds.GROUPS_UNCHECKED.of("all", reason=reading.groups_error)] if reading.groups_error else []
        )
        self._latest = Snapshot(
            now_s,
            state.brokers,
            state.quorum,
            {broker: dirs for broker, dirs in state.dirs.items() if not isinstance(dirs, StreamkeepError)},
            _topics(reading, rates),
            self._groups(reading),
            [*problems(state), *unread],
            held_back(reading.leaders),
            state.tier if isinstance(state.tier, TierStatus) else None,
            reading.groups_error,
            reading.denied,
            hides_topics=THE_CLUSTER in reading.denied or ALL_TOPICS in reading.denied,
        )
        if is_due:
            self._record(reading, since_s)
        return self._latest

    def _latest_rates(self) -> dict[str, float]:
        return {name: topic.rate for name, topic in self._latest.topics.items() if topic.rate is not None}

    def _topic_rates(self, reading: Reading, seconds: float) -> dict[str, float]:
        """Return the records written per second to each topic since the previous poll.

        Partitions are matched by topic id, so that a recreated topic is not compared with the deleted one.
        """
        rates: dict[str, float] = {}
        ends = {}
        for name, replica in reading.leaders.items():
            key = (replica.topic_id, name.partition)
            # A new leader's high watermark can briefly be lower than the old leader's.
            ends[key] = max(replica.high_watermark, self._ends.get(key, 0))
            if key in self._ends:
                rates[name.topic] = rates.get(name.topic, 0.0) + (ends[key] - self._ends[key]) / seconds
        self._ends_s, self._ends = reading.time_s, ends
        return rates

    def _groups(self, reading: Reading) -> dict[str, GroupSummary]:
        """If the listing is incomplete, a group that is missing from it may well exist, and so stays."""
        earlier = self._latest.groups if reading.groups_error else {}
        return {name: each.unread() for name, each in earlier.items()} | self._read_groups(reading)

    def _read_groups(self, reading: Reading) -> dict[str, GroupSummary]:
        progress = {
            view.info.group: (sum(each.end or 0 for each in view.partitions), view.lag)
            for view in reading.groups
            if view.is_measured and view.info.group not in reading.unmeasured
        }
        self._progress.append((reading.time_s, progress))
        while len(self._progress) > 1 and reading.time_s - self._progress[1][0] >= TREND_S:
            self._progress.popleft()
        paces = {each.queue: pace_state(each) for each in reading.queues}
        return {
            view.info.group: GroupSummary(
                view.info.group,
                state_text(view.info.state),
                reading.unmeasured.get(view.info.group, len(view.info.members)),
                sorted({each.topic for each in view.partitions}),
                view.lag if view.info.group in progress else None,
                self._group_rates(view.info.group),
                view.info.group in reading.overdue,
                reading.overdue.get(view.info.group, ""),
                _lag_by_topic(view),
                pace_state=paces.get(view.info.group, ""),
                is_bound=view.is_bound,
                unit=unit_of(view.info),
            )
            for view in reading.groups
        }

    def _group_rates(self, name: str) -> Rates | None:
        known = [(time_s, *groups[name]) for time_s, groups in self._progress if name in groups]
        if name not in self._progress[-1][1] or known[-1][0] - known[0][0] < MIN_INTERVAL_S:
            return None
        seconds, produced, growth = (last - first for first, last in zip(known[0], known[-1], strict=True))
        return Rates(max(0, produced) / seconds, max(0, produced - growth) / seconds, known[-1][2])

    def _record(self, reading: Reading, since_s: float) -> None:
        topics, groups, seconds = self._latest.topics, self._latest.groups, reading.time_s - since_s
        values = {
            **(self._queues.unknown() if reading.groups_error else self._queues.add(reading.queues, seconds)),
            **{(RATE, name): topic.rate for name, topic in topics.items()},
            **{(DISK, name): topic.disk_bytes for name, topic in topics.items()},
            **{(LAG, name): group.lag for name, group in groups.items()},
        }
        self.history.record(values, since_s, self._latest.time_s)


def _lag_by_topic(view: GroupView) -> Counter[str]:
    lags: Counter[str] = Counter()
    for each in view.partitions:
        lags[each.topic] += each.lag or 0
    return lags


def _topics(reading: Reading, rates: Mapping[str, float]) -> dict[str, TopicSummary]:
    disk_bytes = _disk_bytes(reading.state)
    internal = internal_topics({topic.name for topic in reading.state.topics})

    tiers = reading.state.tier.partitions if isinstance(reading.state.tier, TierStatus) else ()
    uploads = {(each.topic, each.partition): each for each in tiers}

    def summary(topic: TopicInfo) -> TopicSummary:
        found = [reading.leaders.get(TopicPartition(topic.name, each.partition)) for each in topic.partitions]
        leaders = [each for each in found if each is not None]
        is_complete = len(leaders) == len(found)
        sizes = [_log_bytes(each, uploads.get((each.topic, each.partition))) for each in leaders]
        return TopicSummary(
            topic.name,
            len(topic.partitions),
            max((len(each.replicas) - len(each.adding_replicas) for each in topic.partitions), default=0),
            _offsets_in(topic, leaders) if is_complete else None,
            sum(filter(None, sizes)) if is_complete and None not in sizes else None,
            disk_bytes[topic.name],
            rates.get(topic.name) if is_complete else None,
            topic.name in internal,
            any(each.adding_replicas or each.removing_replicas for each in topic.partitions),
        )

    return {topic.name: summary(topic) for topic in reading.state.topics}


def _disk_bytes(state: ClusterState) -> dict[str, int | None]:
    """Return the size of each topic's replicas, or None if a broker that has one did not respond."""
    answers = {broker: dirs for broker, dirs in state.dirs.items() if not isinstance(dirs, StreamkeepError)}
    sizes: Counter[str] = Counter()
    for dirs in answers.values():
        for replica in (each for log_dir in dirs for each in log_dir.replicas):
            sizes[replica.topic] += replica.size_bytes

    def is_known(topic: TopicInfo) -> bool:
        return all(answers.keys() >= set(each.replicas) for each in topic.partitions)

    return {topic.name: sizes[topic.name] if is_known(topic) else None for topic in state.topics}


def _offsets_in(topic: TopicInfo, leaders: Sequence[LogDirReplica]) -> int:
    """Count a topic's offsets, without the millions that its failovers and restores have skipped."""
    gaps, total = known_gaps(topic.mirror, len(topic.partitions)), 0
    for each in leaders:
        first, end = each.log_start_offset, each.high_watermark
        total += count_outside(gaps.get(each.partition, ()), first, end, end_offset=end)
    return total


def _log_bytes(leader: LogDirReplica, tier: PartitionTier | None) -> int | None:
    """Return the size of a partition's whole log, or None if that of its part in the bucket is unknown."""
    if not leader.local_start_offset:
        return leader.size_bytes
    return None if tier is None or tier.pending_bytes is None else tier.uploaded_bytes + tier.pending_bytes
