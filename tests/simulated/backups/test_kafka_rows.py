"""Backups hold the rows of Kafka's producers, and a restore gives them back as any reader saw them."""

from unittest.mock import patch

from streamkeep import Producer
from streamkeep.backup import verify_backup
from streamkeep.mirror.logs import frames
from streamkeep_common.records import Codec
from tests.simulator.backups.world import with_a_bucket
from tests.simulator.both_kinds import ROWS_STORED, both_kinds


@with_a_bucket
async def test_rows_of_every_codec_are_restored_in_appends_of_bounded_size(world):
    await world.create_topic("t", 1)
    with both_kinds(world.simulation):
        for codec in Codec:
            async with Producer(world.east.client, compression=codec.name.lower()) as producer:
                for number in range(8):
                    values = [b"%d" % number * 200, None, b""]
                    await (await producer.send_many("t", values, keys=[b"a", b"b", None], partition=0))
    await world.back_up()

    assert world.simulation.trace.counts[ROWS_STORED] > 10
    assert not (await verify_backup(world.archive())).problems
    with patch.object(frames, "CONVERTED_AT_ONCE", 7):
        await world.restore()

    def seen(records):
        return [(each.offset, each.key, each.value, each.timestamp_ms) for each in records[0]]

    restored = seen(await world.west.records("t"))
    assert len(restored) == 24 * len(Codec)
    assert restored == seen(await world.east.records("t"))
