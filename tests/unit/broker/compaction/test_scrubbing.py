"""Damage that nobody has met is found, and the replica copied anew."""

from __future__ import annotations

import errno
from unittest.mock import patch

import pytest

from tests.simulator.simulation import Simulation, run_simulation
from tests.support.broker.compacted_table import NEVER, make_table
from tests.support.broker.host import Host
from tests.unit.broker.cluster import Cluster, replicated
from tests.unit.broker.damage import PAYLOAD_BYTE, put_aside, segment, three_batches, whole


@replicated
async def test_a_record_that_nobody_reads_is_found_damaged_and_copied_anew(cluster: Cluster) -> None:
    await cluster.start(broker={"scrub_interval_ms": "60000"})
    await three_batches(cluster)
    for node in (cluster.leader, cluster.followers[0]):
        node.disk.flip_bit(segment(node), PAYLOAD_BYTE, 3)
        await cluster.until(lambda at=node: bool(put_aside(at, ".damaged")), within_s=70)
        await whole(cluster, node)
    assert await cluster.consume() == [b"a", b"b", b"c"]
    assert cluster.leader.metric("scrubbed_bytes") > 0


@pytest.mark.parametrize("job", ["scrubber", "cleaner"])
@pytest.mark.parametrize("error", [errno.EIO, errno.EUCLEAN, errno.EBADMSG, errno.EMFILE, errno.ENOENT])
@pytest.mark.parametrize("operation", ["open", "read"])
def test_a_bad_sector_in_a_segment_is_damage_but_other_read_errors_are_not(
    job: str, error: int, operation: str
) -> None:
    async def scenario(sim: Simulation) -> None:
        host, damages = Host(sim), []
        manager = await host.start(compaction_check_ms=NEVER)
        table = make_table(manager)
        await table.write([(b"k", b"1"), (b"k", b"2")])
        await table.seal()
        table.log.owner.log_damaged = damages.append
        path, open_file = table.log.path / f"{0:020d}.log", host.disk.open

        def fail_to_open(opened, **options):
            if opened == path:
                raise OSError(error, "injected")
            return open_file(opened, **options)

        if operation == "open":
            host.disk.open = fail_to_open
        else:
            host.disk.fail("read", under=path, error=error)
        await (manager.scrubber.scrub_all() if job == "scrubber" else manager.cleaner.clean_due())
        if error in {errno.EMFILE, errno.ENOENT}:
            assert damages == []
        else:
            (reason,) = damages
            assert path.name in reason
            assert f"[Errno {error}]" in reason
        await manager.stop()

    run_simulation(1, scenario)


@replicated
async def test_damage_is_reported_with_its_file_unless_its_records_are_deleted(cluster: Cluster) -> None:
    await cluster.start()
    await three_batches(cluster)
    node, damages = cluster.leader, []
    log = node.partition.log
    end_of_first_batch = node.disk.file_size(segment(node)) // 3
    node.disk.flip_bit(segment(node), end_of_first_batch - 1, 3)
    with patch.object(type(log.owner), "log_damaged", lambda _, reason: damages.append(reason)):
        await node.broker.logs.scrubber.scrub(log)
        assert str(segment(node)) in damages.pop()
        log.delete_records(1)
        await node.broker.logs.scrubber.scrub(log)
    assert damages == []
