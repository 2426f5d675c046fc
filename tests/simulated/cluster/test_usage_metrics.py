"""Consumer lag by group, and traffic and size by topic, as a scrape of all brokers shows them."""

from unittest.mock import patch

from prometheus_client.parser import text_string_to_metric_families

from streamkeep import CommittedOffset
from streamkeep_broker import metrics as broker_metrics
from streamkeep_broker.services.lag_monitor import INTERVAL_S
from tests.simulator.transactions.stage import staged, write_both


def scrape(stage, name, brokers=None):
    """The values of a metric by label values, summed over the brokers."""
    totals = {}
    for number in brokers or stage.cluster.metrics:
        for family in text_string_to_metric_families(stage.cluster.metrics[number].render().decode()):
            for sample in family.samples:
                if sample.name == f"streamkeep_{name}":
                    key = "/".join(sample.labels.values())
                    totals[key] = totals.get(key, 0) + sample.value
    return totals


async def measured(stage, name, brokers=None):
    scrape(stage, name, brokers)
    await stage.sleep(INTERVAL_S * 1.5)
    return scrape(stage, name, brokers)


async def commit(stage, group, offsets, topic="in"):
    consumer = await stage.consumer(group=group)
    await consumer.assign([(topic, number) for number in offsets])
    await consumer.commit({(topic, number): CommittedOffset(offset) for number, offset in offsets.items()})


@staged(brokers=3)
async def test_a_group_without_members_has_lag_and_one_stuck_partition_counts_as_stalled(stage):
    await stage.fill(10)
    await commit(stage, "g", {0: 2, 1: 5})
    assert await measured(stage, "group_lag_records") == {"g/in": 13}
    assert scrape(stage, "group_members") == {"g": 0}
    await commit(stage, "g", {1: 6})
    assert (await measured(stage, "group_stalled_seconds"))["g/in"] >= 2 * INTERVAL_S
    await commit(stage, "g", {0: 10, 1: 10})
    assert await measured(stage, "group_lag_records") == {"g/in": 0}
    assert scrape(stage, "group_stalled_seconds") == {"g/in": 0}
    await stage.admin.delete_topic("in")
    assert await measured(stage, "group_lag_records") == {}


@staged()
async def test_a_member_that_has_never_committed_has_all_records_as_lag(stage):
    await stage.fill(4)
    await anext(await stage.member())
    assert await measured(stage, "group_lag_records") == {"g/in": 8}
    assert scrape(stage, "group_members") == {"g": 1}


@staged()
async def test_transaction_markers_and_deleted_records_are_not_lag(stage):
    async with (await stage.producer()).transaction() as transaction:
        await write_both(transaction, b"x")
    await commit(stage, "g", {0: 1, 1: 1}, topic="out")
    await stage.fill(10)
    await commit(stage, "g", {0: 0})
    await stage.admin.delete_records({("in", 0): 7})
    assert await measured(stage, "group_lag_records") == {"g/out": 0, "g/in": 3}


@staged(brokers=3)
async def test_lag_stays_visible_while_a_partition_has_no_leader(stage):
    await stage.admin.create_topic("lone", partitions=3, replication_factor=1)
    producer = await stage.producer("")
    for number in range(3):
        await (await producer.send("lone", b"x", partition=number))
    await commit(stage, "g", dict.fromkeys(range(3), 0), topic="lone")
    assert await measured(stage, "group_lag_records") == {"g/lone": 3}
    victim, *survivors = sorted((1, 2, 3), key=lambda each: bool(scrape(stage, "group_members", [each])))
    stage.cluster.brokers[victim].kill()
    assert await measured(stage, "group_lag_records", survivors) == {"g/lone": 3}


@staged()
async def test_only_the_groups_with_most_lag_are_exported(stage):
    await stage.fill(10)
    for offset in range(5):
        await commit(stage, f"g{offset}", {0: offset})
    with patch.object(broker_metrics, "MAX_GROUP_TOPICS", 2):
        assert await measured(stage, "group_lag_records") == {"g0/in": 10, "g1/in": 9}
        assert scrape(stage, "group_lags_omitted") == {"": 3}
        assert scrape(stage, "group_members").keys() == {"g0", "g1"}


@staged()
async def test_live_and_recently_used_groups_are_exported_before_abandoned_ones(stage):
    await stage.fill(10)
    await commit(stage, "g", {0: 9, 1: 10})
    await commit(stage, "abandoned", {0: 0})
    await stage.sleep(70)
    await commit(stage, "recent", {0: 5})
    await anext(await stage.member())
    for limit, expected in ((1, {"g/in"}), (2, {"g/in", "recent/in"})):
        with patch.object(broker_metrics, "MAX_GROUP_TOPICS", limit):
            assert (await measured(stage, "group_lag_records")).keys() == expected


@staged()
async def test_a_live_group_is_not_stalled_in_a_topic_that_it_has_left(stage):
    await stage.fill(10)
    await (await (await stage.producer("")).send("out", b"x", partition=0))
    await commit(stage, "g", {0: 0}, topic="out")
    await anext(await stage.member())
    stalled = await measured(stage, "group_stalled_seconds")
    assert stalled["g/in"] > stalled["g/out"] == 0
    assert scrape(stage, "group_lag_records")["g/out"] == 1


@staged()
async def test_traffic_is_counted_once_by_topic_and_goes_with_the_topic(stage):
    await stage.fill(10)
    await stage.read("in")
    for _ in range(2):
        for name in ("produced_bytes_total", "fetched_bytes_total"):
            assert scrape(stage, f"topic_{name}") == {"in": scrape(stage, name)[""], "out": 0}
    sizes = scrape(stage, "topic_size_bytes")
    assert sizes["in"] >= scrape(stage, "produced_bytes_total")[""] > sizes["out"] == 0
    await stage.admin.delete_topic("in")
    for name in ("topic_size_bytes", "topic_produced_bytes_total", "topic_fetched_bytes_total"):
        assert await measured(stage, name) == {"out": 0}


@staged()
async def test_topics_beyond_the_limit_share_a_label_and_no_label_is_taken_away(stage):
    await stage.fill(1)
    with patch.object(broker_metrics, "MAX_TOPICS", 1):
        before = scrape(stage, "topic_produced_bytes_total")["in"]
        await (await (await stage.producer("")).send("out", bytes(range(256))))
        rest = scrape(stage, "produced_bytes_total")[""] - before
        assert scrape(stage, "topic_produced_bytes_total") == {"in": before, "(other)": rest}
