"""`retain_for`, broken on purpose."""

from functools import partial
from unittest.mock import patch

from streamkeep_broker.groups import offsets
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.log.retention import GroupProgress
from tests.simulator.mutant import Mutant, look_with
from tests.simulator.retention import story
from tests.simulator.tiers import story as tiers_story

on_disks, in_tiers = partial(look_with, story.run_seed), partial(look_with, tiers_story.run_seed)


def count_unknown_as_finished():
    rightly = GroupProgress.needed_from
    return patch.object(
        GroupProgress, "needed_from", lambda it, groups: rightly(it, it.finished.keys() & groups)
    )


def ignore_groups(is_affected):
    wrongly = property(
        lambda log: log.progress.needed_from(() if is_affected(log) else log.settings.retain_for)
    )
    return partial(patch.object, PartitionLog, "needed_from", wrongly)


def expire_named_offsets():
    return patch.object(offsets, "may_retain_for", lambda _topic, _group: False)


MUTANTS = (
    Mutant(
        "unknown-is-finished",
        "a group whose offset is unknown needs nothing",
        count_unknown_as_finished,
        on_disks,
    ),
    Mutant(
        "follower-deletes-by-age",
        "a follower on a full disk deletes by age alone",
        ignore_groups(lambda log: not log.owner.leads and log.settings.deletes),
        on_disks,
    ),
    Mutant(
        "follower-drops-tombstones",
        "a follower drops tombstones by age alone",
        ignore_groups(lambda log: not log.owner.leads and log.settings.compacts),
        on_disks,
    ),
    Mutant(
        "bucket-deletes-by-age",
        "objects expire by age alone",
        ignore_groups(lambda log: log.tiered is not None),
        in_tiers,
    ),
    Mutant(
        "named-offsets-expire", "a named group's offsets expire", expire_named_offsets, on_disks, first_seed=1
    ),
)
