"""A prune never removes the copy that a restore would choose, whatever mixture of copies a vault has.

Unlike in test_backup_histories.py, the copies follow no story: any may be empty, partial or unreadable.
"""

from contextlib import suppress

import pytest

from streamkeep.backup import Archive, BackupError, prune_copies, stored
from streamkeep_proto.v1.backup_pb2 import StoredBackup
from tests.simulator.bucket import SimBucket
from tests.simulator.clock import SimClock
from tests.simulator.seeds import seeds
from tests.simulator.simulation import run_simulation

VAULTS = 300
STEP_MS = 10_000


def fill(archive, rng):
    """Store the copies of up to three clusters, each of which may have been restored from the one before."""
    names, predecessors, time_ms = [], [], archive.clock.now_ms() - 30 * STEP_MS
    for cluster in ("c0", "c1", "c2")[: rng.randint(1, 3)]:
        for _ in range(rng.randint(1, 6)):
            time_ms += rng.choice((1, STEP_MS))
            end, is_partial = int(rng.random() < 0.7), rng.random() < 0.3
            backup = StoredBackup(version=1, scope={"left_out": ["x"] * is_partial})
            if end or rng.random() < 0.3:
                backup.predecessors.extend(predecessors)
            backup.point.cluster_id, backup.point.time_ms = cluster, time_ms
            offsets = {"log_start_offset": end, "end_offset": end}
            backup.point.topics.add(topic="t", topic_id=bytes(16), partitions=[offsets])
            backup.topics.add(origin_id=bytes(16), pointers=[{}])
            names.append(name := stored.new_name(time_ms, rng))
            data = b"damaged" if rng.random() < 0.03 else stored.encode(backup)
            archive.bucket.objects[f"{cluster}/{stored.key_of(name)}"] = data
        replaced = StoredBackup().predecessors.add(folder=cluster, backup=name, replaced_ms=time_ms)
        predecessors = [*predecessors, replaced]
    return names


async def choice(archive):
    try:
        return (await archive.find(topics=())).info.name
    except BackupError:
        return None


@pytest.mark.parametrize("seed", seeds(2))
def test_a_prune_never_removes_what_a_restore_would_choose(seed):
    async def story(simulation):
        rng, pruned = simulation.rng("vaults"), 0
        for _ in range(VAULTS):
            bucket = SimBucket(rng)
            bucket.delay_s = (0, 0)
            names = fill(archive := Archive(bucket, clock=SimClock(), rng=rng), rng)
            if (chosen := await choice(archive)) is None:
                continue
            rule = rng.choice(
                ({"keep": 1}, {"keep": 2}, {"older_than_ms": 0}, {"names": [rng.choice(names)]})
            )
            with suppress(BackupError):
                pruned += bool((await prune_copies(archive, **rule)).removed)
            assert chosen in [each.name for each in await archive.list_backups()]
            assert "names" in rule or await choice(archive) == chosen
        assert pruned > VAULTS / 4

    run_simulation(seed, story)
