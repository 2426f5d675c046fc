"""The bucket's contract without a server; tests/connectors/bucket runs it on MinIO."""

import asyncio
import errno
from contextlib import asynccontextmanager

import pytest

from streamkeep_common.seams.bucket import BucketDeniedError, BucketUnavailableError
from streamkeep_common.seams.buckets.opening import open_bucket
from tests.simulator.bucket import BucketFaults, SimBucket
from tests.simulator.bucket_mutants import MUTANTS, ROOT, after_power_cuts, simulated_folder
from tests.simulator.contracts.bucket import every_scenario, names
from tests.simulator.simulation import run_simulation


@asynccontextmanager
async def opened(url):
    bucket = open_bucket(url)
    try:
        yield bucket
    finally:
        await bucket.close()


@every_scenario
def test_the_simulated_bucket(scenario):
    run_simulation(1, lambda simulation: scenario(SimBucket(simulation.rng("bucket"))))


@every_scenario
async def test_a_folder(scenario, tmp_path):
    async with opened(tmp_path.as_uri()) as bucket:
        await scenario(bucket)


async def test_an_absent_folder_is_unavailable_and_never_empty_or_created(tmp_path):
    async with opened((tmp_path / "mount").as_uri()) as bucket:
        for request in (bucket.get("a"), bucket.list_objects(), bucket.put("a", b""), bucket.delete("a")):
            with pytest.raises(BucketUnavailableError, match="create or mount it"):
                await request
    assert not (tmp_path / "mount").exists()


def test_a_folder_keeps_acknowledged_objects_through_power_cuts():
    assert [after_power_cuts(seed) for seed in range(10)] == [""] * 10


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda each: each.name)
def test_a_missing_sync_is_noticed(mutant):
    with mutant.break_it():
        assert any(mutant.look(seed) for seed in range(10))


@pytest.mark.parametrize(
    ("number", "kind"), [(errno.EIO, BucketUnavailableError), (errno.EACCES, BucketDeniedError)]
)
def test_a_failed_write_leaves_nothing_in_a_folder(number, kind):
    async def story(simulation):
        bucket, disk = simulated_folder(simulation)
        disk.fail("sync", error=number)
        with pytest.raises(kind, match="a/b"):
            await bucket.put("a/b", b"x")
        assert disk.list_directory(ROOT / "a") == []

    run_simulation(1, story)


def test_a_folder_hides_unfinished_files_and_removes_them_once_abandoned():
    async def story(simulation):
        bucket, disk = simulated_folder(simulation)
        disk.open(ROOT / "0123.tmp", create=True).close()
        assert await names(bucket) == []
        await bucket.delete("a")
        assert disk.list_directory(ROOT) == ["0123.tmp"]
        await asyncio.sleep(2 * 86_400)
        await bucket.delete("a")
        assert disk.list_directory(ROOT) == []

    run_simulation(1, story, max_time_s=1e6)


def test_the_simulated_bucket_applies_a_stalled_request_after_its_sender_has_died():
    async def story(simulation):
        bucket, sender = SimBucket(simulation.rng("bucket")), simulation.machine("sender")
        bucket.stall()
        sender.spawn(bucket.put("a", b"x"))
        await asyncio.sleep(5)
        sender.kill()
        assert bucket.objects == {}
        bucket.resume()
        await asyncio.sleep(5)
        assert bucket.objects == {"a": b"x"}

    run_simulation(1, story)


@pytest.mark.parametrize(
    ("fault", "is_applied"), [("failure", False), ("lost_response", True), ("late", True)]
)
def test_an_error_of_the_simulated_bucket_does_not_tell_the_outcome(fault, is_applied):
    async def story(simulation):
        bucket = SimBucket(simulation.rng("bucket"), faults=BucketFaults(**{fault: 1.0}))
        with pytest.raises(BucketUnavailableError):
            await bucket.put("a", b"x")
        await asyncio.sleep(30)
        assert ("a" in bucket.objects, bucket.in_flight) == (is_applied, 0)

    run_simulation(1, story)


def test_the_simulated_bucket_lists_late():
    async def story(simulation):
        bucket = SimBucket(simulation.rng("bucket"), faults=BucketFaults(listing_lag_s=100))
        await bucket.put("a", b"x")
        assert (await names(bucket), await bucket.get("a")) == ([], b"x")
        await asyncio.sleep(100)
        assert await names(bucket) == ["a"]

    run_simulation(1, story)
