"""Whatever happens to clusters, the right backup is chosen, and a prune keeps what only one copy has.

The model knows which cluster was restored from which, and when. The backups have no objects of records.
"""

from dataclasses import dataclass, field
from itertools import pairwise

import pytest

from streamkeep.backup import Archive, BackupError, prune_copies, stored
from streamkeep.backup.lineage import with_predecessor
from streamkeep_proto.v1.backup_pb2 import StoredBackup
from streamkeep_proto.v1.metadata_pb2 import Predecessor
from tests.simulator.bucket import SimBucket
from tests.simulator.clock import SimClock
from tests.simulator.seeds import seeds
from tests.simulator.simulation import run_simulation

HISTORIES = 60
STEP_MS = 10_000


@dataclass(eq=False)
class Cluster:
    name: str
    skew_ms: int
    has_records: bool = False
    parent: "Cluster | None" = None
    restored_at: int = 0
    predecessors: list = field(default_factory=list)


@dataclass(frozen=True)
class Copy:
    name: str
    cluster: Cluster
    step: int
    time_ms: int
    is_partial: bool
    is_empty: bool
    predecessors: list


class Model:
    def __init__(self, rng, archive):
        self.rng, self.archive, self.step = rng, archive, 0
        self.clusters, self.made, self.copies = [Cluster("c0", 0, has_records=True)], [], []

    def now_ms(self, cluster):
        return self.archive.clock.now_ms() + (self.step - 100) * STEP_MS + cluster.skew_ms

    def act(self):
        rng, last = self.rng, self.clusters[-1]
        self.step += 1
        action = rng.choices(("replace", "restore", "back up", "disturb"), (2, 4, 10, 2))[0]
        restorable = [each for each in self.made if not each.is_empty]
        if action == "replace":
            self.clusters.append(
                Cluster(f"c{self.step}", rng.choice((0, -20 * STEP_MS - 1, 20 * STEP_MS + 1)))
            )
        elif action == "restore" and restorable and not last.has_records:
            self.restore(last, restorable[-1] if rng.random() < 0.75 else rng.choice(restorable))
        else:
            self.back_up(rng.choice(self.clusters) if action == "disturb" else last)

    def restore(self, cluster, copy):
        """Clocks may differ, but for the time of a restore they must agree, so the parent's is used."""
        replaced = Predecessor(
            folder=copy.cluster.name, backup=copy.name, replaced_ms=self.now_ms(copy.cluster)
        )
        cluster.predecessors = with_predecessor(copy.predecessors, replaced)
        cluster.parent, cluster.restored_at, cluster.has_records = copy.cluster, self.step, True

    def back_up(self, cluster):
        time_ms, is_partial = self.now_ms(cluster), self.rng.random() < 0.25
        name, end = stored.new_name(time_ms, self.rng), int(cluster.has_records)
        copy = Copy(name, cluster, self.step, time_ms, is_partial, not end, cluster.predecessors)
        self.made.append(copy)
        if self.rng.random() < 0.8:
            backup = StoredBackup(
                version=1, predecessors=copy.predecessors, scope={"left_out": ["x"] * is_partial}
            )
            backup.point.cluster_id, backup.point.time_ms = cluster.name, time_ms
            offsets = {"log_start_offset": end, "end_offset": end}
            backup.point.topics.add(topic="t", topic_id=bytes(16), partitions=[offsets])
            backup.topics.add(origin_id=bytes(16), pointers=[{}])
            self.archive.bucket.objects[f"{cluster.name}/{stored.key_of(name)}"] = stored.encode(backup)
            self.copies.append(copy)

    def history(self):
        """Return the copies with records, oldest first, or None if they are of separate clusters."""
        copies = [each for each in self.copies if not each.is_empty]
        clusters = sorted({each.cluster for each in copies}, key=lambda each: each.restored_at)
        for earlier, later in pairwise(clusters):
            child = later
            while child.parent not in (earlier, None):
                child = child.parent
            if (
                child.parent is None
                or max(it.step for it in copies if it.cluster is earlier) > child.restored_at
            ):
                return None
        return copies


def whole_ones(copies):
    return [each for each in copies if not each.is_partial] or copies


def random_rule(rng, copies):
    rule = {"keep": rng.choice((None, 1, 1, 2, 4)), "older_than_ms": rng.choice((None, None, 90 * STEP_MS))}
    names = [each.name for each in rng.sample(copies, min(len(copies), rng.choice((0, 0, 1, 3))))]
    return (
        rule | {"names": names}
        if names or any(rule.values())
        else {"keep": 1, "older_than_ms": None, "names": []}
    )


async def check_separate(model):
    before = dict(model.archive.bucket.objects)
    for refused in (
        model.archive.find(),
        prune_copies(model.archive, **random_rule(model.rng, model.copies)),
    ):
        with pytest.raises(BackupError, match="several clusters"):
            await refused
    assert model.archive.bucket.objects == before


async def check_choice(archive, history):
    assert (await archive.find()).info.name == history[-1].name
    assert (await archive.find(topics=())).info.name == whole_ones(history)[-1].name


def kept_by_count(history, unnamed, keep):
    needed = set()
    for cluster in {each.cluster for each in unnamed}:  # A successor's copies displace none of its own.
        so_far = [each for each in history if each.cluster.restored_at <= cluster.restored_at]
        own = [each for each in unnamed if each.cluster is cluster]
        counted = [each for each in whole_ones(so_far) if each in own][-keep:]
        needed |= {each.name for each in own if not counted or each.step >= counted[0].step}
    return needed


async def check_prune(model, history):
    archive, rule = model.archive, random_rule(model.rng, model.copies)
    if whole_ones(history)[-1].name in rule["names"]:
        with pytest.raises(BackupError, match="newest whole copy"):
            await prune_copies(archive, **rule)
        return
    plan = await prune_copies(archive, dry_run=True, **rule)
    assert await prune_copies(archive, **rule) == plan
    left = {each.name for each in await archive.list_backups()}
    assert left == {each.name for each in plan.kept} and left.isdisjoint(rule["names"])
    unnamed = [each for each in history if each.name not in rule["names"]]
    needed = kept_by_count(history, unnamed, rule["keep"] or 1)
    if rule["older_than_ms"] is not None:
        needed |= {it.name for it in unnamed if it.time_ms >= archive.clock.now_ms() - rule["older_than_ms"]}
    elif rule["keep"] is None:
        needed = {each.name for each in unnamed}
    assert left.intersection(each.name for each in history) == needed
    model.copies = [each for each in model.copies if each.name in left]


@pytest.mark.parametrize("seed", seeds(2))
def test_choosing_and_pruning_follow_the_true_history(seed):
    async def story(simulation):
        rng, seen = simulation.rng("histories"), set()
        for _ in range(HISTORIES):
            bucket = SimBucket(rng)
            bucket.delay_s = (0, 0)  # The clock stands still, so that the copies' ages are exact.
            model = Model(rng, Archive(bucket, clock=SimClock(), rng=rng))
            for _ in range(4):
                for _ in range(rng.randrange(3, 9)):
                    model.act()
                if (history := model.history()) is None:
                    await check_separate(model)
                elif history:
                    await check_choice(model.archive, history)
                    await check_prune(model, history)
                seen.add(None if history is None else len({each.cluster for each in history}))
        assert seen >= {None, 1, 2, 3}

    run_simulation(seed, story)
