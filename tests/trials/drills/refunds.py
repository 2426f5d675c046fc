"""A topic whose records expire at once, and that `retain_for` keeps for a group that is always behind."""

from itertools import count

from streamkeep.blocking import Producer
from tests.trials.drills.programs import wait_for

TOPIC, GROUP = "refunds", "refunding"
SETTINGS = {
    "tier": "on",
    "tier_upload_ms": "1s",
    "retention_ms": "1ms",
    "segment_bytes": "4KiB",
    "retain_for": GROUP,
}
FEATURE_LEVEL = 21
PLACE = TOPIC, 0


class Refunds:
    """They change only between procedures, so no accident excuses a loss."""

    def __init__(self, shop):
        self._shop, self._numbers = shop, count()
        self._unread, self._committed = [], None

    def look(self):
        """Yield differences. Then finish the refunds that were waiting, and leave new ones unread."""
        with self._shop.live.connect() as admin:
            if admin.describe_features().level < FEATURE_LEVEL:
                return
            if self._committed is None:
                admin.create_topic(TOPIC, partitions=1, settings=SETTINGS)
            else:
                found = admin.list_group_offsets([GROUP]).succeeded.get(GROUP, {}).get(PLACE)
                if found is None or found.offset != self._committed:
                    yield f"{TOPIC}: the group is at {found}, not at {self._committed}"
            yield from self._missing()
            finished, self._unread = self._unread, [next(self._numbers) for _ in range(3)]
            with self._shop.live.connect(Producer) as producer:  # Each fills most of a segment.
                stored = [producer.send(TOPIC, b"%3000d" % each).result() for each in self._unread]
            self._committed = stored[0].offset
            admin.alter_group_offsets(GROUP, {PLACE: self._committed}).values_or_raise()
        wait_for(lambda: self._stored().isdisjoint(finished[:1]), "finished refunds to expire", 0.3)
        yield from self._missing()

    def _stored(self):
        return {int(each.value) for each in self._shop.read(self._shop.live, [TOPIC])}

    def _missing(self):
        if missing := sorted(set(self._unread) - self._stored()):
            yield f"{TOPIC}: {missing} were deleted unread"
