"""The invariants of a classic group, checked against what its members were told."""

import itertools

from tests.simulator.violation import require

ONE_OWNER = "a partition has one owner in each generation"
OLD_OWNERS_ARE_FENCED = "a member cannot commit once a later generation has begun"
COMMITS_SURVIVE = "an acknowledged commit survives"
NO_REBALANCE = "a stable group continues through a host failover without a rebalance"
EXPECTED_ERRORS = "members get only errors from which Kafka's clients recover"


class ClassicLedger:
    def __init__(self):
        self.generation = 0
        """The latest generation in which any member has received its assignment."""
        self.owners = {}
        """Member names by generation and partition."""
        self._offsets = itertools.count(1)
        self._acknowledged = {}
        self._unacknowledged = {}
        """The generation of each commit that may yet be applied, late and out of order, by its offset."""

    def assigned(self, member, generation, partitions):
        self.generation = max(self.generation, generation)
        for each in partitions:
            owner = self.owners.setdefault((generation, each), member)
            require(
                owner == member, ONE_OWNER, f"{owner} and {member} have {each} in generation {generation}"
            )

    def begin_commit(self, member, generation, partition):
        """Return the offset to commit, and the function to call if the commit succeeds."""
        offset, latest = next(self._offsets), self.generation
        self._unacknowledged[offset] = generation

        def acknowledge():
            require(
                generation >= latest,
                OLD_OWNERS_ARE_FENCED,
                f"{member} committed in {generation} after {latest}",
            )
            del self._unacknowledged[offset]
            self._acknowledged[partition] = max(
                (generation, offset), self._acknowledged.get(partition, (0, -1))
            )

        return offset, acknowledge

    def begin_fetch(self, partition):
        """Return the function that checks the result of an OffsetFetch request that starts now."""
        generation, offset = self._acknowledged.get(partition, (0, -1))

        def check(fetched):
            was_delayed = self._unacknowledged.get(fetched, -1) >= generation
            require(
                fetched >= offset or was_delayed,
                COMMITS_SURVIVE,
                f"{partition} is at {fetched}, not {offset}",
            )

        return check
