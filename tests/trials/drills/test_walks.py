"""The walks cover every ordered pair, and each can be repeated from the line that it prints."""

from itertools import pairwise, product

import pytest

from tests.trials.drills import setups, walks
from tests.trials.drills.procedures import MISTAKES


@pytest.mark.parametrize("seed", range(5))
def test_the_walks_cover_every_ordered_pair(seed):
    names = [[step.procedure for step in walk.steps] for walk in walks.pairs(seed, MISTAKES)]
    assert sorted(pair for each in names for pair in pairwise(each)) == sorted(product(MISTAKES, repeat=2))
    assert {each[1] for each in names if each[0] == walks.FIRST} == set(MISTAKES)


@pytest.mark.parametrize("procedure", MISTAKES)
def test_the_walks_of_one_procedure_cover_exactly_its_pairs(procedure):
    names = [[step.procedure for step in walk.steps] for walk in walks.pairs(1, MISTAKES, procedure)]
    wanted = [pair for pair in product(MISTAKES, repeat=2) if procedure in pair]
    assert sorted(pair for each in names for pair in pairwise(each)) == sorted(wanted)


def test_a_walk_is_repeated_from_its_line():
    for walk in walks.pairs(1, MISTAKES) + walks.careless(1, MISTAKES):
        seed, steps = (each.partition("=")[2] for each in str(walk).split())
        assert walks.parse(steps, int(seed), MISTAKES) == walk


def test_the_parts_together_are_all_walks():
    everything = walks.pairs(1, MISTAKES)
    assert (
        sorted(walk for number in range(1, 8) for walk in walks.part(everything, f"{number}/7")) == everything
    )


@pytest.mark.parametrize("text", ["0/2", "3/2", "2", "a/b"])
def test_a_part_that_does_not_exist_is_refused(text):
    with pytest.raises(ValueError, match="like 2/8"):
        walks.part([], text)


def test_an_empty_part_is_refused():
    with pytest.raises(ValueError, match="is empty"):
        walks.part(walks.alone(1, MISTAKES), "99/99")


@pytest.mark.parametrize("text", ["restore,melt", "rebuild+interrupted"])
def test_an_unknown_step_is_refused_with_the_choices(text):
    with pytest.raises(ValueError, match="choose from"):
        walks.parse(text, 1, MISTAKES)


def test_the_single_steps_meet_every_choice_of_the_set_up():
    chosen = [setups.choose(each.seed) for each in walks.alone(1, MISTAKES) + walks.careless(1, MISTAKES)]
    assert {each.link for each in chosen} == setups.SELECTIONS.keys()
    assert {each.restored_first for each in chosen} == setups.SUBSETS.keys()
    assert all(len(set(values)) > 1 for values in zip(*chosen, strict=True))
