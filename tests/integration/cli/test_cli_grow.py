"""`streamctl cluster grow` on real processes."""

import asyncio
from functools import partial

from streamctl.shapes import SHAPES
from tests.support.cli import program
from tests.support.cli.conforming import faults
from tests.support.cli.program import STREAMCTL, Streamctl
from tests.support.ports import reserve_address
from tests.support.processes.cluster import Cluster
from tests.support.processes.growing import hold_back_machines


async def test_refusals_and_the_preview_change_nothing_and_growing_names_what_to_update(
    tmp_path, monkeypatch
):
    no_wait = "import streamctl.commands.grow.running as it; it.CLIENTS_LEARN_S = 0"
    monkeypatch.setattr(program, "STREAMCTL", (*STREAMCTL[:-1], f"{no_wait}; {STREAMCTL[-1]}"))
    cluster = Cluster(tmp_path, coordinators=3, brokers=3)
    kafka = [reserve_address() for _ in cluster.brokers]
    for broker, address in zip(cluster.brokers.values(), kafka, strict=True):
        broker.flags |= {"listeners.kafka.protocol": "kafka", "listeners.kafka.listen": address}
    start_machines = hold_back_machines(cluster)
    async with cluster:
        streamctl = partial(asyncio.to_thread, Streamctl(tmp_path, cluster.bootstrap).process)
        grow = partial(streamctl, "cluster", "grow")
        await streamctl("topic", "create", "t", "-r", "1", "--set", "min_insync_replicas=3")
        await streamctl("context", "add", "shop", cluster.bootstrap)
        members = await start_machines()
        absent = await grow(members[0], f"3@{reserve_address()}", "--yes", "--timeout", "3", expect=4)
        assert "coordinator 3" in absent.err
        assert b"1 -> 3" in (await grow(*members, expect=2)).out
        preview = (await grow(*members, "--dry-run", "-o", "json")).json

        grown = (await grow(*members, "--yes", "-o", "json", expect=10)).json
        assert [fault for each in (preview, grown) for fault in faults(each, SHAPES["cluster grow"])] == []
        assert [each["id"] for each in grown["added_coordinators"]] == [2, 3]
        assert grown["moves"] == preview["moves"]
        assert [(each["code"], each["topics"]) for each in grown["problems"]] == [("min-isr-too-high", ["t"])]
        updates = {each["code"]: each["text"] for each in grown["updates"]}
        assert ",".join(kafka) in updates["kafka-bootstrap"]
        assert "restart them" in updates["kafka-bootstrap"], (
            "they do not survive the first machine's loss yet"
        )
        assert "coordinator 1" in updates["sole-initial-member"]
        for code in ("context", "broker-coordinators", "client-bootstrap"):
            assert ",".join(each.address for each in cluster.coordinators.values()) in updates[code]

        await streamctl("topic", "alter", "t", "--set", "min_insync_replicas=2", "--yes")
        assert "Any one machine can now be lost" in (await grow(*members)).err
