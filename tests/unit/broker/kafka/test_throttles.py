"""Replication throttles, as `kafka-reassign-partitions.sh --throttle` sets and removes them."""

from streamkeep import Producer
from streamkeep_broker.kafka.wire.configs import ConfigOperation, ResourceType
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_common.image.throttles import FOLLOWER_RATE, LEADER_RATE, REPLICA_LISTS
from streamkeep_common.limits import MIB
from tests.unit.broker.kafka.test_administration import alter, describe, overrides
from tests.unit.broker.kafka.test_replica_administration import create, ongoing, reassign, three_brokers

SET, DELETE = ConfigOperation.SET, ConfigOperation.DELETE


async def set_rates(client, broker_id, rate, operation=SET):
    changes = [(operation, name, rate) for name in REPLICA_LISTS]
    return await alter(client, str(broker_id), *changes, kind=ResourceType.BROKER)


def move_rates(world):
    return [each.move_rate_bytes for each in world.broker.watch.image.topic("t").partitions]


async def rates(world, broker_id):
    keys = list(REPLICA_LISTS)
    described = await describe(world.connect(broker_id), str(broker_id), ResourceType.BROKER, keys)
    return [each.value for each in described.configs]


@three_brokers
async def test_throttled_moves_share_their_brokers_rate_until_they_end(world, client):
    await create(client, {0: [1], 1: [1], 2: [1]})
    lists = {REPLICA_LISTS[LEADER_RATE]: "0:1,1:1", REPLICA_LISTS[FOLLOWER_RATE]: "0:2,1:3"}
    assert not await alter(client, "t", *((SET, name, text) for name, text in lists.items()))
    for broker_id in (1, 2, 3):
        assert not await set_rates(world.connect(broker_id), broker_id, "200000")
    assert (await rates(world, 2), await overrides(client, "t")) == (["200000"] * 2, lists)

    for other in ("broker-2", "broker-3"):
        world.fabric.cut_both("broker-1", other)
    assert await reassign(client, {0: [2], 1: [3], 2: [2]}) == [0, 0, 0]
    assert move_rates(world) == [100_000, 100_000, 0]
    assert not await set_rates(client, 1, "50")
    assert move_rates(world) == [25, 25, 0]
    assert not await set_rates(client, 1, None, DELETE)
    assert move_rates(world) == [200_000, 200_000, 0]
    assert not await alter(client, "t", (SET, REPLICA_LISTS[FOLLOWER_RATE], "0:2,2:2"))
    assert move_rates(world) == [100_000, 0, 100_000]
    assert not await set_rates(client, "", "80")
    assert move_rates(world) == [40, 40, 100_000]
    assert not await set_rates(client, "", None, DELETE)
    await reassign(client, {0: None, 1: None, 2: None})

    assert not await set_rates(world.connect(2), 2, None, DELETE)
    assert (await rates(world, 2), await rates(world, 3)) == ([], ["200000"] * 2)


@three_brokers
async def test_a_throttle_slows_a_move_down(world, client):
    await create(client, {0: [1]})
    async with world.client() as native, Producer(native) as producer:
        for _ in range(48):
            await producer.send("t", world.rng.randbytes(MIB // 2))
    await alter(client, "t", (SET, REPLICA_LISTS[FOLLOWER_RATE], "*"))
    await set_rates(client, 2, str(MIB))
    await reassign(client, {0: [2]})

    await world.sleep(15)
    assert await ongoing(client) == [([2], [1])]
    await world.sleep(20)
    assert await ongoing(client) == []


@three_brokers
async def test_a_move_that_a_throttle_has_all_but_stopped_goes_on_once_it_is_deleted(world, client):
    await create(client, {0: [1]})
    async with world.client() as native, Producer(native) as producer:
        for _ in range(48):
            await producer.send("t", world.rng.randbytes(MIB // 2))
    await set_rates(client, 2, "1")
    await alter(client, "t", (SET, REPLICA_LISTS[FOLLOWER_RATE], "*"))
    await reassign(client, {0: [2]})

    await world.sleep(30)
    assert await ongoing(client) == [([2], [1])]
    await set_rates(client, 2, None, DELETE)
    await world.sleep(10)
    assert await ongoing(client) == []


@three_brokers
async def test_an_invalid_rate_is_refused(world, client):
    for wrong in ("-1", "fast", None):
        assert await set_rates(client, 1, wrong) == ErrorCode.INVALID_REQUEST
    assert await rates(world, 1) == []


@three_brokers
async def test_the_replicas_of_a_topic_with_many_partitions_can_be_listed(world, client):
    await create(client, {0: [1]})
    many = ",".join(f"{partition}:{broker_id}" for partition in range(1_000) for broker_id in (1, 2, 3))

    for text in (many, "0:1,, 1:1 ,"):
        assert not await alter(client, "t", (SET, REPLICA_LISTS[LEADER_RATE], text))
        assert await overrides(client, "t") == {REPLICA_LISTS[LEADER_RATE]: text}
