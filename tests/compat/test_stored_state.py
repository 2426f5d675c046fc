"""Groups, transactions, access rules, streams and connectors go on from what `write_state.py` stored."""

import json
from pathlib import Path

import pytest

from streamkeep import Admin, Consumer, Producer
from tests.compat.write_data import unpack
from tests.compat.write_state import ACL, QUOTA, run_pipeline
from tests.support.processes.cluster import Cluster
from tests.support.release import RECORDED

pytestmark = pytest.mark.process

RELEASES = [archive.parent for archive in Path(__file__).parent.glob("*/state.tar.xz")]


@pytest.mark.parametrize("release", RELEASES, ids=lambda release: release.name)
async def test_everything_goes_on_where_it_stopped(release, tmp_path):
    unpack(release / "state.tar.xz", tmp_path)
    async with Cluster(tmp_path, brokers=1) as cluster, Admin(cluster.bootstrap) as admin:
        assert await admin.list_users() == ["shop"]
        assert (await admin.list_acls(), await admin.list_quotas()) == ([ACL], [QUOTA])
        await check_transactions(cluster.bootstrap, admin)
        await check_pipeline(tmp_path, cluster.bootstrap)


async def check_transactions(bootstrap, admin):
    async with Producer(bootstrap, transactional_id="teller") as producer, producer.transaction() as tx:
        await tx.send("ledger", b"later")
    assert [each.value for each in await read(bootstrap, "ledger")] == [b"committed", b"later"]
    (place,) = (await admin.list_group_offsets(["auditors"])).values_or_raise()["auditors"].values()
    assert (place.offset, place.metadata) == (1, "committed")


async def check_pipeline(folder, bootstrap):
    (folder / "in" / "tuesday.csv").write_text("id,item\n4,tea\n")
    await run_pipeline(RECORDED, folder, bootstrap)
    assert {each.key: each.value for each in await read(bootstrap, "sold")} == {b"tea": b"3", b"jam": b"1"}
    lines = [line for file in folder.glob("out/orders/*.jsonl") for line in file.read_text().splitlines()]
    assert sorted(json.loads(line)["id"] for line in lines) == [1, 2, 3, 4]


async def read(bootstrap, topic):
    async with Consumer(bootstrap) as consumer:
        partitions = await consumer.partitions_for(topic)
        await consumer.assign(partitions, start="earliest")
        return [each async for each in consumer.records(until=await consumer.end_offsets(partitions))]
