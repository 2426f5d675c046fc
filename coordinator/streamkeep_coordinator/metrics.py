"""The coordinator's Prometheus metrics. Values that it already tracks are read at scrape time."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from streamkeep_common.image import ClusterImage
from streamkeep_common.image.set_aside import is_manual
from streamkeep_common.server.metrics import Metrics
from streamkeep_coordinator.consensus import Consensus, QuorumControl
from streamkeep_coordinator.metadata.health import HealthCounter
from streamkeep_coordinator.metadata.leadership.election_kinds import ElectionKind
from streamkeep_coordinator.metadata.placement.balance_counter import BalanceCounter
from streamkeep_proto.v1.metadata_pb2 import BROKEN_LINK, SLOW_DISK
from streamkeep_proto.v1.raft_pb2 import MEMBER_UNREACHABLE
from streamkeep_proto.v1.vitals_pb2 import (
    CLOSED_RECORD_PORT,
    DOUBTFUL_DISK,
    DOUBTFUL_LINK,
    NO_DESCRIPTORS,
    UNRESOLVED_NAMES,
    Doubt,
)

COMMIT_BUCKETS_S = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5)

_CAUSES = {BROKEN_LINK: "broken_link", SLOW_DISK: "slow_disk"}
_DOUBTS = {
    DOUBTFUL_LINK: "broken_link",
    DOUBTFUL_DISK: "slow_disk",
    CLOSED_RECORD_PORT: "closed_record_port",
    UNRESOLVED_NAMES: "unresolved_names",
    NO_DESCRIPTORS: "no_descriptors",
}


class CoordinatorMetrics:
    """The coordinator's metrics.

    Callers update the histogram and counters; `watch_` methods register the gauges.
    """

    def __init__(self, metrics: Metrics) -> None:
        self._metrics = metrics
        self.commit_seconds = metrics.histogram(
            "metadata_commit_seconds",
            "Time from the start of a metadata command to its commit.",
            buckets=COMMIT_BUCKETS_S,
        )
        self.elections = metrics.counter(
            "leader_elections",
            "Partition leaders elected while this coordinator was active. A clean leader was in sync; an "
            "eligible leader was not, but has all acknowledged records; an unclean leader may lack some.",
            ["kind"],
        )
        for kind in ElectionKind:
            self.elections.labels(kind.value)
        self.activations = metrics.counter(
            "activations", "Times that this coordinator became the active coordinator."
        )

    def watch_image(self, image: Callable[[], ClusterImage], open_sessions: Callable[[], int]) -> None:
        """Register the gauges for the cluster's metadata and for broker sessions."""
        self._show(
            {
                "metadata_index": ("Index of the last metadata entry applied.", lambda: image().index),
                "feature_level": ("The cluster's current feature level.", lambda: image().feature_level),
                "topics": ("Topics in the cluster.", lambda: len(image().topics)),
                "partitions": ("Partitions in the cluster.", lambda: image().partition_count),
                "offline_partitions": (
                    "Partitions without a leader.",
                    lambda: image().offline_partition_count,
                ),
                "registered_brokers": (
                    "Registered brokers, including fenced ones.",
                    lambda: len(image().brokers),
                ),
                "fenced_brokers": (
                    "Registered brokers that are fenced and cannot lead partitions.",
                    lambda: _fenced(image()),
                ),
                "active_sessions": ("Brokers whose session stream is open.", open_sessions),
            }
        )
        self._watch_health(image)
        self._watch_balance(image)

    def watch_quorum(self, consensus: Consensus, control: QuorumControl, *, role: Callable[[], str]) -> None:
        """Register the gauges for the quorum. `role` returns the name of this coordinator's Raft role."""
        self._show(
            {
                "active": ("1 if this is the active coordinator.", lambda: consensus.is_active),
                "raft_term": (
                    "The highest Raft term that this coordinator has seen.",
                    lambda: consensus.term,
                ),
                "raft_committed_index": (
                    "Index of the last entry known to be committed.",
                    lambda: consensus.committed_index,
                ),
            }
        )
        self._watch_members(control)
        self._watch_role(role)

    def watch_set_aside(
        self, image: Callable[[], ClusterImage], doubts: Callable[[], Sequence[Doubt]]
    ) -> None:
        """Register the gauges for the verdicts, and for the trouble that has none."""
        aside = self._metrics.gauge(
            "broker_set_aside", "1 while a broker is set aside for this cause.", ["broker", "cause"]
        )
        doubted = self._metrics.gauge(
            "doubts",
            "Faults for which no broker is set aside. Only the active coordinator knows them.",
            ["kind"],
        )

        def refresh() -> None:
            aside.clear()
            for broker_id, broker in image().brokers.items():
                for cause, name in _CAUSES.items():
                    is_aside = broker.set_aside is not None and broker.set_aside.cause == cause
                    aside.labels(str(broker_id), name).set(is_aside)
                aside.labels(str(broker_id), "manual").set(is_manual(broker.set_aside))
            for kind, name in _DOUBTS.items():
                doubted.labels(name).set(sum(each.kind == kind for each in doubts()))

        self._metrics.before_render(refresh)

    def _watch_health(self, image: Callable[[], ClusterImage]) -> None:
        counter = HealthCounter()
        self._show(
            {
                "under_replicated_partitions": (
                    "Partitions with a replica that is not in sync.",
                    lambda: counter.of(image()).under_replicated,
                ),
                "under_min_isr_partitions": (
                    "Partitions with fewer in-sync replicas than min_insync_replicas requires.",
                    lambda: counter.of(image()).under_min_isr,
                ),
                "reassigning_partitions": (
                    "Partitions whose replicas are being moved.",
                    lambda: counter.of(image()).reassigning,
                ),
                "deletion_held_partitions": (
                    "Partitions whose retention is suspended since a restore, a recovery or a rebuild.",
                    lambda: counter.of(image()).held,
                ),
            }
        )

    def _watch_balance(self, image: Callable[[], ClusterImage]) -> None:
        counter = BalanceCounter()
        self._show(
            {
                "rack_violation_partitions": (
                    "Partitions whose replicas are not spread over the racks as evenly as they could be.",
                    lambda: counter.of(image()).rack_violations,
                ),
                "cluster_uneven": (
                    "1 if a broker has far more replicas or preferred leaders than one that could take some.",
                    lambda: counter.of(image()).is_uneven,
                ),
            }
        )

    def _watch_members(self, control: QuorumControl) -> None:
        members = self._metrics.gauge("quorum_members", "Coordinators in the quorum.", ["kind"])
        unreachable = self._metrics.gauge("quorum_unreachable", "Quorum members that are not responding.")
        lag = self._metrics.gauge(
            "quorum_lag_entries",
            "Log entries by which a quorum member lags behind the leader.",
            ["coordinator"],
        )

        def refresh() -> None:
            seen = control.describe().members
            voters = sum(member.voter for member in seen)
            members.labels("voter").set(voters)
            members.labels("learner").set(len(seen) - voters)
            unreachable.set(sum(member.state == MEMBER_UNREACHABLE for member in seen))
            lag.clear()
            for member in seen:
                lag.labels(str(member.coordinator_id)).set(member.lag)

        self._metrics.before_render(refresh)

    def _watch_role(self, role: Callable[[], str]) -> None:
        gauge = self._metrics.gauge("raft_role", "1 for the role of this coordinator.", ["role"])

        def refresh() -> None:
            gauge.clear()
            gauge.labels(role()).set(1)

        self._metrics.before_render(refresh)

    def _show(self, values: dict[str, tuple[str, Callable[[], float]]]) -> None:
        for name, (documentation, value) in values.items():
            self._metrics.gauge(name, documentation).set_function(value)


def _fenced(image: ClusterImage) -> int:
    return sum(broker.fenced for broker in image.brokers.values())
