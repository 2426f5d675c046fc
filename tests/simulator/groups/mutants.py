"""Groups broken on purpose."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import Any
from unittest.mock import AsyncMock, patch

from streamkeep_broker.groups import offsets
from streamkeep_broker.groups.group import Group, Member
from streamkeep_broker.hosting.internal_topic import _LeaderLog
from streamkeep_broker.hosting.store import Store
from streamkeep_broker.log.retention_clock import RetentionClock
from streamkeep_broker.replication.leadership_check import LeadershipCheck
from streamkeep_common.errors import StreamkeepError
from streamkeep_proto.v1.group_records_pb2 import MemberAssignmentRecord
from tests.property import test_groups_in_chaos
from tests.simulator.groups import scenes
from tests.simulator.groups.story import run_seed
from tests.simulator.mutant import Mutant, look_with
from tests.simulator.replication import story as replication_story
from tests.simulator.simulation import run_simulation


def in_the_simulated_group(seed: int) -> str:
    return look_with(run_seed, seed)


def in_the_scene(scene: Callable[..., Any]) -> Callable[[int], str]:
    return partial(look_with, partial(scenes.run_scene, scene=scene))


def in_the_replicated_world(seed: int) -> str:
    """Only its odd seeds strand clients."""
    return look_with(replication_story.run_seed, seed) if seed % 2 else ""


def in_the_chaos_of_a_group(seed: int) -> str:
    """Members there commit after they were put out, which the shipping client does not."""
    try:
        run_simulation(seed, test_groups_in_chaos.play)
    except AssertionError as broken:
        return str(broken)
    return ""


@contextmanager
def hand_over_before_release() -> Iterator[None]:
    """What a member shall not have any more counts as free at once, though it reads on."""
    rightly = Group.hold

    def hold(self: Group, member: Member, record: MemberAssignmentRecord) -> None:
        rightly(self, member, record)
        for partition in member.releasing:
            if self.holders.get(partition) == member.member_id:
                del self.holders[partition]

    with patch.object(Group, "hold", hold):
        yield


@contextmanager
def take_commits_of_old_epochs() -> Iterator[None]:
    """Whoever commits may, though others have had the partition since."""

    def anybody(*_arguments: Any) -> None:
        return None

    with patch.object(offsets, "_check_holds", anybody), patch.object(offsets, "check_committer", anybody):
        yield


@contextmanager
def answer_before_it_is_stored() -> Iterator[None]:
    """Commits are answered, and partitions handed over, while only the host has the record."""

    def at_once(
        _self: Store, say: Callable[[], None], _fail: Callable[[StreamkeepError], None] | None = None
    ) -> None:
        say()

    with patch.object(Store, "when_stored", at_once):
        yield


def leaders_trust_themselves() -> AbstractContextManager[Any]:
    return patch.object(LeadershipCheck, "confirm_all", AsyncMock(return_value={}))


def hosts_trust_themselves() -> AbstractContextManager[Any]:
    return patch.object(_LeaderLog, "confirm", AsyncMock())


def by_the_wall_clock(method: str) -> Callable[[], AbstractContextManager[Any]]:
    return lambda: patch.object(RetentionClock, method, lambda self, *_: self._clock.now_ms())


MUTANTS = (
    Mutant(
        "unconfirmed-end",
        "a replaced leader reports end offsets",
        leaders_trust_themselves,
        in_the_replicated_world,
    ),
    Mutant(
        "unconfirmed-host",
        "a replaced host reports committed offsets",
        hosts_trust_themselves,
        in_the_scene(scenes.strand_a_client),
        first_seed=8,
    ),
    Mutant(
        "offsets-by-wall-clock",
        "offsets expire by a clock that is ahead",
        by_the_wall_clock("expiry_time_ms"),
        in_the_simulated_group,
        first_seed=3,
    ),
    Mutant(
        "stamps-by-wall-clock",
        "offsets are stamped by a clock that is behind",
        by_the_wall_clock("stamp_ms"),
        in_the_simulated_group,
    ),
    Mutant(
        "hand-over-early",
        "a partition is handed over before its last reader has let go of it",
        hand_over_before_release,
        in_the_scene(scenes.rebalance_around_a_deaf_member),
    ),
    Mutant(
        "commit-of-old-epoch",
        "a commit of an old epoch is taken",
        take_commits_of_old_epochs,
        in_the_chaos_of_a_group,
    ),
    Mutant(
        "answer-before-stored",
        "an answer is sent before its record is committed",
        answer_before_it_is_stored,
        in_the_scene(scenes.lose_a_host_without_followers),
        first_seed=3,
    ),
)
