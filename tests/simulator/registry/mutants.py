"""The schema registry, broken on purpose."""

from itertools import count
from unittest.mock import patch

from streamkeep import Producer
from streamkeep_services.registry import ids
from streamkeep_services.registry.store import Store
from tests.simulator.mutant import Mutant, look_with
from tests.simulator.registry import story


def in_the_registry(seed):
    return look_with(story.run_seed, seed)


def fence_nobody():
    numbers = count()
    return patch.object(
        Store, "_new_producer", lambda self: Producer(self._client, transactional_id=f"own-{next(numbers)}")
    )


def skip_a_constant():
    rightly = ids.cursor

    def cursor(state, era, rng):
        at = rightly(state, era, rng)
        if era.generation != state.next_id.generation:
            at.next_id, at.end_id = max(state.next_id.next_id, 1) + story.JUMP, ids.MAX_ID
        return at

    return patch.object(ids, "cursor", cursor)


MUTANTS = (
    Mutant("registry-unfenced", "writers do not fence each other", fence_nobody, in_the_registry),
    Mutant(
        "registry-constant-skip",
        "a failover skips a fixed number of schema ids",
        skip_a_constant,
        in_the_registry,
    ),
)
