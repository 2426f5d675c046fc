"""Chooses schema ids, so that none gets a second meaning when registrations are lost. Performs no I/O.

A failover loses the last registrations while clients and records still have their ids, and nothing that was
copied tells how many there were. The range of new ids therefore depends only on the topic's mirror
generation, which every promotion raises. See docs/internals/registry.md.
"""

from __future__ import annotations

import random
from typing import NamedTuple

from streamkeep_proto.v1.schema_registry_pb2 import NextSchemaId
from streamkeep_services.registry.errors import Code, RequestError
from streamkeep_services.registry.state import State

MAX_ID = 2**31 - 1
BLOCK_IDS = 2**20
"""The size of the range that a generation has to itself."""
_FIRST_DISPLACED_ID = 2**29
_FIRST_PROMOTED_ID = 2**30
_GENERATIONS = (MAX_ID + 1 - _FIRST_PROMOTED_ID) // BLOCK_IDS
_RESERVED_IDS = BLOCK_IDS // 4
"""An import never moves the next id this close to the end of its range."""
_SKIPPED_IDS = 100_000


class Era(NamedTuple):
    """A period in which the topic loses no acknowledged record."""

    cluster_id: str
    cluster_epoch: int
    generation: int
    may_replace_another: bool = False
    """Whether the cluster may have taken over the records of another one without its schemas."""


def cursor(state: State, era: Era, rng: random.Random) -> NextSchemaId:
    """Return where the era's ids continue, or begin."""
    stored = state.next_id
    if (stored.cluster_id, stored.cluster_epoch, stored.generation) == era[:3]:
        first, end = stored.next_id, stored.end_id
    else:
        first, end = _first_range(era, rng, is_new=not stored.cluster_id and not state.has_ids)
    return NextSchemaId(
        cluster_id=era.cluster_id,
        cluster_epoch=era.cluster_epoch,
        generation=era.generation,
        next_id=first,
        end_id=end,
    )


def take(state: State, at: NextSchemaId) -> int:
    """Return the first free id from the cursor `at`, and move the cursor past it."""
    while state.is_taken(at.next_id):
        at.next_id += 1
    if at.next_id >= at.end_id:
        raise RequestError(
            Code.NOT_PERMITTED,
            f"The registry has issued all its ids below {at.end_id}. A mirror switchover gives it new ones.",
        )
    at.next_id += 1
    return at.next_id - 1


def pass_imported(at: NextSchemaId, schema_id: int) -> None:
    """Move the cursor far past an imported id. The old registry may have used any id below it, and does not
    list the higher ones that it has deleted permanently, although records may still have them.
    """
    if schema_id < at.end_id - _RESERVED_IDS:
        at.next_id = max(at.next_id, schema_id + 1 + _SKIPPED_IDS)


def is_for_later_failover(schema_id: int, generation: int) -> bool:
    return schema_id >= _FIRST_PROMOTED_ID + generation * BLOCK_IDS


def _first_range(era: Era, rng: random.Random, *, is_new: bool) -> tuple[int, int]:
    # The random starts separate what generations cannot: two promoted copies of one source, a restore from
    # a backup, and a cluster that took over before its link had created the topic.
    if era.generation:
        block = _FIRST_PROMOTED_ID + (era.generation - 1) % _GENERATIONS * BLOCK_IDS
        return block + rng.randrange(BLOCK_IDS // 2), block + BLOCK_IDS
    if is_new and era.cluster_epoch <= 1 and not era.may_replace_another:
        return 1, _FIRST_DISPLACED_ID
    return rng.randrange(_FIRST_DISPLACED_ID, _FIRST_PROMOTED_ID - BLOCK_IDS), _FIRST_PROMOTED_ID
