"""Change one thing in either of two equal clusters: the status, a drill and a switchover's plan all report
it, unless the link has removed the difference.

SEEDS=100 .venv/bin/pytest tests/simulated/mirror_operations/test_one_comparison.py
"""

import copy
import random
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest

from streamkeep import Acl, errors
from streamkeep.mirror import codes
from streamkeep.mirror.copying import leader
from streamkeep.mirror.copying.acls import AclCopier
from streamkeep.mirror.operations.drill import drill
from streamkeep.mirror.operations.plans import MirrorOperationError
from streamkeep.mirror.operations.switchover import switchover
from tests.simulated.mirror_operations.scenes import fail_over
from tests.simulator.regions import play
from tests.simulator.seeds import seeds

TOPICS, SCHEMAS, RECORDS = ("a", "b"), "__schemas", 10
RULES = [Acl("User:shop", "read", "topic", each) for each in TOPICS]
NOTICED_S = 8
SETTINGS = {"retention_ms": "1h", "cleanup_policy": "compact,delete", "max_batch_bytes": "64KiB"}


class Pair:
    """Two equal clusters. Each change returns the codes of which every verdict must have one."""

    def __init__(self, regions, rng):
        self.regions, self.rng, self.east, self.west = regions, rng, regions.east, regions.west
        self.config = replace(regions.config(*TOPICS), acls=True)
        self.topic, self.partition = rng.choice(TOPICS), rng.randrange(2)
        self.at = self.topic, self.partition

    async def start(self):
        await self.east.admin.create_topic(SCHEMAS, partitions=1, settings={"cleanup_policy": "compact"})
        await self.east.write(SCHEMAS, [b"schema"], keys=[b"1"])
        for topic in TOPICS:
            await self.east.admin.create_topic(topic, partitions=2)
            for partition in range(2):
                await self.east.write(topic, [b"old"] * RECORDS, partition, keys=[b"k"] * RECORDS)
                await self.east.admin.alter_group_offsets("g", {(topic, partition): 5})
        await self.east.admin.add_acls(RULES)
        self.link = await self.regions.run_link(self.config)
        await self.regions.sleep(4)

    async def verdicts(self):
        status = await self.west.admin.describe_mirror(self.config.name)
        drilled = await self.regions.operate(drill, self.config, dry_run=True)
        try:
            plan = (await self.regions.operate(switchover, self.config, dry_run=True)).details
        except MirrorOperationError as error:
            plan = error.details
        return {"status": status.details, "drill": drilled.details, "plan": plan}

    async def restart_link_after(self, change):
        await self.regions.stop_link(self.link)
        await change()
        self.link = self.regions.start_link(self.config)

    async def contents(self, side):
        names = [*TOPICS, SCHEMAS]
        topics = await side.admin.describe_topics(names)
        return (
            [[[(it.offset, it.value) for it in each] for each in await side.records(name)] for name in names],
            [
                (it.mirror.origin_id or it.topic_id, [(at.name, at.value) for at in it.settings])
                for it in topics
            ],
            {at: it.offset for at, it in (await side.admin.list_group_offsets(["g"]))["g"].items()},
            await side.admin.list_acls(),
        )

    # --- the source changes ---

    async def source_record(self):
        await self.east.write(self.topic, [b"new"], self.partition, keys=[b"k"])
        return "records-behind", "link-behind"

    async def source_schema(self):
        await self.east.write(SCHEMAS, [b"newer"], keys=[b"2"])
        return "records-behind", "link-behind"

    async def source_later_log_start(self):
        await self.east.admin.delete_records({self.at: self.rng.randint(1, 5)})
        return ("deletion-behind",)

    async def source_earlier_log_start(self):
        """The source gets deleted records back from a copy of its disk."""
        broker, start = self.east.cluster.brokers[1], self.rng.randint(1, 5)
        broker.kill()
        disk = copy.deepcopy(broker.disk)
        await self.east.cluster.start_broker(1)
        await self.east.admin.delete_records({self.at: start})
        await self.regions.sleep(4)
        broker.kill()
        broker.disk = disk
        await self.east.cluster.start_broker(1)
        self.offsets = range(start)
        return ("records-missing",)

    async def source_offset(self):
        await self.east.admin.alter_group_offsets("g", {self.at: self.rng.randint(6, RECORDS)})
        return ("group-differs",)

    async def source_setting(self):
        name = self.rng.choice(sorted(SETTINGS))
        await self.east.admin.alter_topic_settings(self.topic, set={name: SETTINGS[name]})
        return ("setting-differs",)

    async def source_partition(self):
        await self.east.admin.add_partitions(self.topic, 3)
        return ("partitions-differ",)

    async def source_acl(self):
        if self.rng.random() < 0.5:
            await self.east.admin.remove_acls([self.rng.choice(RULES)])
        else:
            await self.east.admin.add_acls([Acl("User:new", "write", "topic", self.topic)])
        return ("acl-differs",)

    async def source_acl_of_another_kind(self):
        rules = [("write", "transactional-id", "shop-1"), ("describe", "cluster")]
        await self.east.admin.add_acls([Acl("User:shop", *self.rng.choice(rules))])
        return ("acl-not-copied",)

    async def source_identity(self):
        topic = self.rng.choice((self.topic, SCHEMAS))
        await self.east.admin.delete_topic(topic)
        await self.east.admin.create_topic(topic, partitions=2)
        return "topic-stopped", "schemas-not-copied"

    async def source_identity_after_a_promotion(self):
        await self.regions.operate(fail_over, self.config, topics=[self.topic])
        await self.east.admin.delete_topic(self.topic)
        await self.east.admin.create_topic(self.topic, partitions=2)
        return ("topic-not-copied",)

    # --- the destination changes ---

    async def destination_offset_ahead(self):
        self.offsets = range(5, self.rng.randint(6, RECORDS))
        await self.west.admin.alter_group_offsets("g", {self.at: self.offsets.stop})
        return ("group-ahead",)

    async def destination_offset_behind(self):
        await self.west.admin.alter_group_offsets("g", {self.at: self.rng.randrange(5)})
        return ("group-differs",)

    async def destination_group(self):
        await self.west.admin.alter_group_offsets("other", {self.at: 1})
        return ("group-leftover",)

    async def destination_acl(self):
        if self.rng.random() < 0.5:
            await self.west.admin.remove_acls([self.rng.choice(RULES)])
            return ("acl-differs",)
        await self.west.admin.add_acls([Acl("User:new", "write", "topic", self.topic)])
        return ("acl-extra",)

    async def destination_identity(self):
        topic = self.rng.choice((self.topic, SCHEMAS))

        async def replace_mirror():
            await self.west.admin.delete_topic(topic)
            await self.west.admin.create_topic(topic, partitions=2)

        await self.restart_link_after(replace_mirror)
        return "topic-not-copied", "schemas-not-copied"

    async def destination_record_log_start_or_setting(self):
        """A mirror refuses all three."""
        admin = self.west.admin
        with pytest.raises(errors.ReadOnlyTopicError):
            await self.west.write(self.topic, [b"stray"])
        with pytest.raises(errors.ReadOnlyTopicError):
            (await admin.delete_records({self.at: 1})).values_or_raise()
        with pytest.raises(errors.ReadOnlyTopicError):
            await admin.alter_topic_settings(self.topic, set={"retention_ms": "1h"})
        return ()


CHANGES = [name for name in vars(Pair) if name.startswith(("source_", "destination_"))]


@contextmanager
def following_nothing():
    """Let the link run and compare, but copy no change and raise no error."""

    async def nothing(*_arguments, **_options):
        return False

    rightly = leader.commit_groups
    with (
        patch("streamkeep.mirror.copying.copier._Attempt._append_all", nothing),
        patch("streamkeep.mirror.copying.copier._Attempt._report"),
        patch.object(leader.Leader, "_update", nothing),
        patch.object(
            leader, "commit_groups", lambda client, _, *rest, **more: rightly(client, [], *rest, **more)
        ),
        patch.object(AclCopier, "apply", nothing),
    ):
        yield


@pytest.mark.parametrize("seed", seeds(len(CHANGES)))
def test_every_verdict_reports_a_difference_that_lasts(seed):
    rng, change = random.Random(seed), CHANGES[seed % len(CHANGES)]

    async def check(pair):
        wanted = await getattr(pair, change)()
        await pair.regions.sleep(NOTICED_S)
        is_equal = await pair.contents(pair.east) == await pair.contents(pair.west)
        is_equal = is_equal and change != "destination_group"
        for name, details in (await pair.verdicts()).items():
            found = [each for each in details if each.code in wanted]
            assert not details if is_equal else found, f"after {change}, the {name} has {details}"
            if hasattr(pair, "offsets"):
                assert [(it.topic, it.partition, it.offsets) for it in found] == [(*pair.at, pair.offsets)]

    async def story(regions):
        pair = Pair(regions, rng)
        await pair.start()
        if change in ("source_earlier_log_start", "destination_identity") or rng.random() < 0.25:
            await check(pair)
        else:
            with following_nothing():
                await check(pair)

    play(story, seed=seed)


def test_a_prefix_rule_of_the_destinations_own_registry_fails_no_drill():
    async def story(regions):
        pair = Pair(regions, random.Random(0))
        await pair.start()
        await pair.west.admin.add_acls([Acl("User:registry", "read", "topic", SCHEMAS, prefix=True)])
        await regions.sleep(NOTICED_S)
        assert not (await pair.verdicts())["drill"]

    play(story, seed=0)


def test_the_runbook_explains_every_code():
    runbook = (Path(__file__).parents[3] / "docs/reference/mirror-findings.md").read_text()
    assert [each for each in codes.KINDS if f"`{each}`" not in runbook] == []
