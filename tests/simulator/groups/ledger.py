"""What a group has read and committed, held against what it must have: nothing is skipped, no place is
forgotten, and no partition is read by two members that both belong to the group."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from streamkeep import TopicPartition
from streamkeep_broker.groups.group import Group
from tests.simulator.violation import require

NO_SKIPS = "a group reads every record"
NO_WAY_BACK = "a committed offset does not go back unasked"
ONE_READER = "no partition is read by two members with valid epochs"


class GroupLedger:
    """Of one group. `find_group` gives the group as its newest host has it; None if nobody can say."""

    def __init__(self, find_group: Callable[[], Group | None], topic_id_of: Callable[[str], bytes]) -> None:
        self._find_group = find_group
        self._topic_id_of = topic_id_of
        self.read_to: dict[TopicPartition, int] = {}
        """The offset behind the last record that anybody was given."""
        self.committed: dict[TopicPartition, int] = {}
        """As far as members were told that it is safe."""

    def begin(self, member: str, partition: TopicPartition, offset: int) -> None:
        """A member begins to read there."""
        reached = self.read_to.get(partition, 0)
        require(
            offset <= reached, NO_SKIPS, f"{member} begins {partition} at {offset}, read so far: {reached}"
        )
        if self._is_valid_reader(member, partition):
            committed = self.committed.get(partition, 0)
            told = f"{member} begins {partition} at {offset}, and {committed} was committed"
            require(offset >= committed, NO_WAY_BACK, told)

    def read(self, member: str, partition: TopicPartition, offsets: Iterable[int]) -> None:
        """A member was given these records."""
        for offset in offsets:
            reached = self.read_to.get(partition, 0)
            told = f"{member} was given {offset} of {partition}, read so far: {reached}"
            require(offset <= reached, NO_SKIPS, told)
            self.read_to[partition] = max(reached, offset + 1)
        self._is_valid_reader(member, partition)

    def commit(self, partition: TopicPartition, offset: int) -> None:
        """A member was told that this is safe."""
        self.committed[partition] = max(offset, self.committed.get(partition, 0))

    def _is_valid_reader(self, member: str, partition: TopicPartition) -> bool:
        """The partition is its own. Not a member any more: it may not have heard that yet."""
        group = self._find_group()
        if group is None:
            return False
        ids = [each.member_id for each in group.members.values() if each.about.client_id == member]
        key = (self._topic_id_of(partition.topic), partition.partition)
        holder = group.holders.get(key)
        if not ids:
            return False
        owners = [each.about.client_id for each in group.members.values() if key in each.held]
        require(len(owners) <= 1, ONE_READER, f"{member} reads {partition}, which {owners} have not released")
        told = f"{member} reads {partition}, which {holder} has"
        require(holder in ids or holder is None, ONE_READER, told)
        return holder in ids
