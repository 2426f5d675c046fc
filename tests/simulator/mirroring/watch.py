"""Checks the invariants that must hold at every step, by watching coordinators and mirrors' leaders."""

import asyncio
from collections import defaultdict
from contextlib import contextmanager
from functools import lru_cache
from unittest.mock import patch

from streamkeep_broker.services import mirror_append
from streamkeep_common.image import ClusterImage
from streamkeep_common.methods import TAKE_RESTORE_POINT
from streamkeep_common.records import CONTROL, decode_batch
from streamkeep_common.records.frame import ABORT
from streamkeep_proto.v1.metadata_pb2 import TOPIC_MIRROR, TOPIC_PROMOTING, TOPIC_WRITABLE
from streamkeep_proto.v1.records_pb2 import LogSegment
from streamkeep_proto.v1.restore_points_pb2 import TakeRestorePointResponse
from tests.simulator.mirroring.ledger import FAILED_OVER, FENCED, GROUP, INPUT, ONE_WRITABLE, OUTPUT
from tests.simulator.quorum.inside import look_inside
from tests.simulator.replication.frames import LogFiles
from tests.simulator.violation import InvariantError


class Watch:
    """Follows both clusters' committed metadata, the restore points, and the pushes that mirrors store."""

    def __init__(self, world):
        self.images = dict.fromkeys(world.regions, ClusterImage())
        self.allows_two_writable = False
        """True from a failover until its failback, because a failover cannot stop the old source."""
        self._world = world
        self._coordinators = {
            host.name: (region, host)
            for region in world.regions
            for host in region.cluster.coordinators.values()
        }
        self._states = {}
        """The topic's state in each leader epoch, by topic id, partition and epoch."""
        self._newest = {}
        self._explained_starts = defaultdict(int)
        """For each partition, the highest log start of any restore point, or the end of a hole."""
        self.point_requested = asyncio.Event()
        world.fabric.taps[TAKE_RESTORE_POINT.path] = self._on_point_message

    def after_step(self, process):
        if process is None or process.name not in self._coordinators:
            return
        region, host = self._coordinators[process.name]
        found = host.machine and look_inside(host.machine.component)
        if found and found.images.committed.index > self.images[region].index:
            self.images[region] = found.images.committed
            self._on_image(found.images.committed)

    def state(self, region, name):
        """Return a topic's state in the region's committed metadata, or None if there is no such topic."""
        topic = self.images[region].topic(name)
        return topic and _state_of(topic)

    def _on_image(self, image):
        for topic in image.topics.values():
            for each in topic.partitions:
                self._states[topic.topic_id, each.partition, each.leader_epoch] = _state_of(topic)
        for name in () if self.allows_two_writable else self._world.plan.partitions:
            if all(self.state(each, name) == TOPIC_WRITABLE for each in self.images):
                self._world.fail(InvariantError(ONE_WRITABLE, f"both clusters accept writes to {name}"))

    def _on_point_message(self, sender, _receiver, data):
        if "broker" not in sender:
            self.point_requested.set()
            self.point_requested.clear()
        elif sender.startswith(self._world.source.name) and not self.allows_two_writable:
            try:
                self._check_point(TakeRestorePointResponse.FromString(data).point)
            except Exception as error:  # The broker that sends the point must not see it.
                self._world.fail(error)

    def _check_point(self, point):
        """Check a restore point against the source's disks, since a disaster could make it the last one."""
        partitions = {(each.topic, n): at for each in point.topics for n, at in enumerate(each.partitions)}
        for each, at in partitions.items():
            self._explained_starts[each] = max(self._explained_starts[each], at.log_start_offset)
        if (INPUT, 0) not in partitions or (OUTPUT, 0) not in partitions:
            return
        if self.state(self._world.source, INPUT) == TOPIC_MIRROR:
            return  # A failback has just ended. A point of mirrors promises nothing (`source-is-mirror`).
        outputs = [self._committed_outputs(number, partitions[OUTPUT, number]) for number in (0, 1)]
        if None not in outputs:
            offsets = {
                (topic.topic, each.partition): each.offset
                for group in point.groups
                for topic in group.topics
                for each in topic.partitions
                if group.group == GROUP
            }
            starts = {each: at.log_start_offset for each, at in partitions.items()}
            self._world.ledger.check_point(outputs, starts, offsets)
            self._world.simulation.trace.counts["point checked"] += 1

    def _committed_outputs(self, number, point):
        """Return the values that are committed below the point's end, or None if its leader is gone."""
        region = self._world.source
        topic = self.images[region].topic(OUTPUT)
        host = region.cluster.brokers.get(topic.partitions[number].leader)
        if topic.partitions[number].leader_epoch != point.leader_epoch or not host.is_serving:
            return None
        log = host.machine.component.partitions.find(topic.topic_id, number).log
        committed, pending = [], defaultdict(list)
        for stored in LogFiles(log, host.disk, None).read_stored():
            header = stored.header
            if header.base_offset < point.end_offset and header.attributes & CONTROL:
                frames = pending.pop(header.producer_id, ())
                committed += () if header.attributes & ABORT else frames
            elif header.record_count:
                pending[header.producer_id].append(stored.data)
        return [value for each in committed for value in _values_of(each)]

    def _on_stored(self, subscription, push, *, had_records):
        log, epoch = subscription.partition.log, subscription.leadership.leader_epoch
        state = self._states.get((*log.key, epoch))
        if self._newest[subscription.partition] is not subscription:
            self._world.fail(InvariantError(FENCED, f"a replaced subscription appended to {log.name}"))
        if state not in (TOPIC_MIRROR, TOPIC_PROMOTING):
            self._world.fail(InvariantError(FENCED, f"a link appended to {log.name} in its epoch {epoch}"))
        starts, partition = self._explained_starts, (log.topic, log.partition)
        starts[partition] = max(starts[partition], push.skip_to_offset)
        is_first_term = len(self._world.ledger.terms) == 1 and not self.allows_two_writable
        # A link that resumes may name the end of a hole before it skips there, which deletes nothing.
        moved_to = min(push.log_start_offset, log.log_start_offset)
        if is_first_term and log.topic == INPUT and moved_to > starts[partition]:
            detail = f"{log.name} now starts at {moved_to}, beyond every restore point's start"
            self._world.fail(InvariantError(FAILED_OVER, detail))
        if state == TOPIC_MIRROR and had_records and push.skip_to_offset > push.previous_end_offset:
            self._world.simulation.note("hole", f"{log.name} up to {push.skip_to_offset}")

    @contextmanager
    def watching(self):
        store, subscription_of = mirror_append._store, mirror_append.Subscription

        def watched_subscription(*fields):
            subscription = subscription_of(*fields)
            self._newest[subscription.partition] = subscription
            return subscription

        def watched_store(subscription, push, frames, **options):
            had_records = subscription.partition.log.size_bytes > 0
            size_bytes = store(subscription, push, frames, **options)
            self._on_stored(subscription, push, had_records=had_records)
            return size_bytes

        with patch.multiple(mirror_append, _store=watched_store, Subscription=watched_subscription):
            yield


@lru_cache(maxsize=1_000)
def _values_of(frame):
    return decode_batch(LogSegment.FromString(frame).batches[0]).values


def _state_of(topic):
    return TOPIC_WRITABLE if topic.mirror is None else topic.mirror.state
