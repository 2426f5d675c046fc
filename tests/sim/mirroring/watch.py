"""Checks the invariants that must hold at every step, by watching coordinators and mirrors' leaders."""

from contextlib import contextmanager
from unittest.mock import patch

from streamkeep_broker.services import mirror_append
from streamkeep_common.image import ClusterImage
from streamkeep_proto.v1.metadata_pb2 import TOPIC_MIRROR, TOPIC_PROMOTING, TOPIC_WRITABLE
from tests.sim.mirroring.ledger import FENCED, ONE_WRITABLE
from tests.sim.quorum.inside import look_inside
from tests.sim.violation import InvariantError


class Watch:
    """Follows the committed metadata of both clusters, and every push that a mirror's leader stores."""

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

    def _on_stored(self, subscription, push, *, had_records):
        log, epoch = subscription.partition.log, subscription.leadership.leader_epoch
        state = self._states.get((*log.key, epoch))
        if self._newest[subscription.partition] is not subscription:
            self._world.fail(InvariantError(FENCED, f"a replaced subscription appended to {log.name}"))
        if state not in (TOPIC_MIRROR, TOPIC_PROMOTING):
            self._world.fail(InvariantError(FENCED, f"a link appended to {log.name} in its epoch {epoch}"))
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


def _state_of(topic):
    return TOPIC_WRITABLE if topic.mirror is None else topic.mirror.state
