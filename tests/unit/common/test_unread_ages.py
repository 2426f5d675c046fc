"""The search for the age of unread records, against logs whose timestamps are in any order."""

import random

from streamkeep_common.unread_ages import RECENT_MS, AgeSearch, find_ages
from streamkeep_proto.v1.broker_pb2 import ListedOffset

NOW_MS = 1_800_000_000_000


def lookups_in(logs):
    def first(partition, time_ms):
        later = ((offset, each) for offset, each in enumerate(logs[partition]) if each >= time_ms)
        offset, timestamp_ms = next(later, (-1, -1))
        return ListedOffset(offset=offset, timestamp_ms=timestamp_ms)

    async def look_up(lookups):
        return {each: first(*each) for each in lookups if each[0] in logs}

    return look_up


async def test_the_time_left_is_never_overstated_and_is_close():
    rng = random.Random(0)
    for _ in range(500):
        limit_ms = rng.choice([0, 1, 5, 10_000, 604_800_000])
        logs = {it: [NOW_MS - rng.randint(-9, 2 * limit_ms) for _ in range(40)] for it in range(3)}
        logs[0].sort()
        positions = {each: rng.randrange(40) for each in logs}
        search = AgeSearch(positions, limit_ms)
        await find_ages([search], lookups_in(logs), NOW_MS)
        age_ms = min(limit_ms, max(NOW_MS - max(logs[it][: at + 1]) for it, at in positions.items()))
        assert age_ms <= search.age_ms <= limit_ms
        if age_ms > min(RECENT_MS, limit_ms // 4) > 0:
            assert search.age_ms - age_ms <= max((limit_ms - age_ms) / 16, limit_ms / 4_096, 1)


async def test_a_failed_lookup_fails_only_the_searches_that_need_it():
    searches = [AgeSearch({0: 0}, 1_000), AgeSearch({0: 0, 1: 0}, 1_000)]
    await find_ages(searches, lookups_in({0: [NOW_MS]}), NOW_MS)
    assert [each.has_failed for each in searches] == [False, True]
