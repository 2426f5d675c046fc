"""Chooses the steps of walks: which procedures follow each other, and with which mistakes."""

import random
from typing import NamedTuple

FIRST = "upgrade"
"""Only a walk that begins with this procedure opens the shop on the last release."""


class Step(NamedTuple):
    procedure: str
    mistakes: tuple[str, ...] = ()

    def __str__(self):
        return "+".join((self.procedure, *self.mistakes))


class Walk(NamedTuple):
    """The seed decides the rest: the set-up, the records, and what each accident hits."""

    seed: int
    steps: tuple[Step, ...]

    def __str__(self):
        return f"SEED={self.seed} STEPS={','.join(map(str, self.steps))}"


def parse(text, seed, mistakes):
    """Read steps such as "failover+partitions,rebuild". `mistakes` has those of each procedure."""
    steps = []
    for name, *made in (each.split("+") for each in text.split(",")):
        if name not in mistakes:
            raise ValueError(f"there is no procedure {name!r}; choose from {', '.join(mistakes)}")
        if unknown := [each for each in made if each not in mistakes[name]]:
            raise ValueError(f"{name} has no mistake {unknown[0]!r}; choose from {', '.join(mistakes[name])}")
        steps.append(Step(name, tuple(made)))
    return Walk(seed, tuple(steps))


def alone(seed, mistakes):
    """Each procedure in a new shop, without a mistake."""
    return [Walk(seed + number, (Step(name),)) for number, name in enumerate(mistakes)]


def careless(seed, mistakes):
    """Each procedure in a new shop, with mistakes, and with other set-ups than in `alone`."""
    rng = random.Random(seed)
    seeds = enumerate(mistakes, seed + len(mistakes))
    return [Walk(own, (_step(rng, name, mistakes, 3),)) for own, name in seeds]


def pairs(seed, mistakes, procedure=None):
    """Walks in which every procedure directly follows every procedure, itself included.

    A walk goes from FIRST to FIRST, in about as many steps as there are procedures. With `procedure`, the
    walks have only the pairs in which it comes first or second.
    """
    rng = random.Random(seed)
    unseen = {name: rng.sample(list(mistakes), len(mistakes)) for name in mistakes}
    if procedure:
        unseen = {name: after if name == procedure else [procedure] for name, after in unseen.items()}
    walks = []
    while any(unseen.values()):
        names = [FIRST if unseen.get(FIRST) else max(unseen, key=lambda name: len(unseen[name]))]
        while (choices := unseen[names[-1]]) and FIRST not in names[1:]:
            if len(names) > 1:
                choices.sort(key=lambda name: (name == FIRST) == (len(names) >= len(mistakes)))
            names.append(choices.pop())
        steps = tuple(_step(rng, name, mistakes, rng.randrange(3)) for name in names)
        walks.append(Walk(seed + len(walks), steps))
    return walks


def part(walks, text):
    """Return the share that a text such as "2/8" names."""
    number, _, parts = text.partition("/")
    if not (number.isdecimal() and parts.isdecimal() and 1 <= int(number) <= int(parts)):
        raise ValueError(f"a part is written like 2/8, not {text!r}")
    if int(number) > len(walks):
        raise ValueError(f"part {text} is empty, because there are only {len(walks)} walks")
    return walks[int(number) - 1 :: int(parts)]


def _step(rng, name, mistakes, count):
    return Step(name, tuple(rng.sample(mistakes[name], min(count, len(mistakes[name])))))
