"""The ranges from which the schema registry issues ids."""

import random

import pytest

from streamkeep_proto.v1.schema_registry_pb2 import NextSchemaId, StoredSchema
from streamkeep_services.registry import ids
from streamkeep_services.registry.errors import RequestError
from streamkeep_services.registry.ids import Era
from streamkeep_services.registry.state import State

RNG = random.Random(0)


def test_generations_have_ranges_of_their_own_within_31_bits():
    ranges = [ids.cursor(State(), Era("c", 1, each), RNG) for each in range(1_025)]
    bounds = [bound for each in ranges for bound in (each.next_id, each.end_id)]
    assert bounds == sorted(bounds)
    assert (bounds[0], bounds[-1]) == (1, 2**31)
    assert min(each.end_id - each.next_id for each in ranges) >= 2**19


def test_a_recovered_cluster_leaves_the_ids_that_it_may_have_lost():
    state = State()
    state.next_id = ids.cursor(state, Era("c", 1, 0), RNG)
    assert ids.cursor(state, Era("c", 1, 0), RNG).next_id == 1
    assert ids.cursor(state, Era("c", 2, 0), RNG).next_id >= state.next_id.end_id


def test_taken_ids_are_skipped_and_a_full_range_is_refused():
    state, at = State(), NextSchemaId(next_id=1, end_id=4)
    state.apply_all({"schema/1": StoredSchema(), "schema/3": StoredSchema()})
    assert ids.take(state, at) == 2
    with pytest.raises(RequestError, match="all its ids"):
        ids.take(state, at)


def test_no_import_uses_up_the_range():
    at = ids.cursor(State(), Era("c", 1, 0), RNG)
    for imported in (7, 3, at.end_id - 1, 2**31 - 1):
        ids.pass_imported(at, imported)
    assert at.next_id == 100_008
