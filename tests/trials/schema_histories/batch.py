"""Runs a batch of histories side by side, a round at a time, and judges their copies after each round."""

import random
import re
from contextlib import ExitStack

from tests.trials.schema_histories import advice
from tests.trials.schema_histories.copies import Lake, Table
from tests.trials.schema_histories.formats import FORMATS
from tests.trials.schema_histories.sources import TableHistory, TopicHistory
from tests.trials.schema_histories.world import World

ROUNDS = 4
MAX_STOPS = 8
"""How often a sink may stop in one round. Each stop may name only one field."""


class Case:
    def __init__(self, seed, world):
        rng, name, form = random.Random(seed), f"h{seed}", (*FORMATS, None)[seed % 4]
        self.seed = seed
        self.history = TopicHistory(rng, name, form, world) if form else TableHistory(rng, name, world)
        self.copies = [Lake(self.history, world, is_by_day=rng.random() < 0.5), Table(self.history, world)]
        """Those that have been right so far."""
        self.stops = []
        self.faults = []

    @property
    def verdict(self):
        return "wrong" if self.faults else "stopped" if self.stops else "equal"

    def fail(self, copy, reason):
        self.faults.append(f"{copy.kind}: {reason}")
        self.history.events.append(f"the {copy.kind} is wrong")
        self.copies.remove(copy)

    def stopped(self, who, error, remedy):
        self.stops.append(f"{who}: {remedy}")
        self.history.events.append(f"the {who} says: {error}\n    remedy: {remedy}")


def judge(seeds):
    """Return the judged cases, and how often their connectors' process was killed."""
    rng = random.Random(seeds[0])
    with ExitStack() as stack:
        world = World(stack, len(seeds))
        cases = [Case(seed, world) for seed in seeds]
        for number in range(ROUNDS):
            going = [each for each in cases if each.copies]
            for case in going:
                case.history.advance(is_first=number == 0)
            world.producer.flush()
            _capture(world, [each for each in going if each.history.source], rng)
            _deliver(world, going, rng)
            for case in going:
                case.history.events.append("the copies are compared")
                for copy in list(case.copies):
                    if differences := copy.differences():
                        case.fail(copy, "; ".join(differences))
        return cases, world.connect.kills


def _capture(world, cases, rng):
    """Run the PostgreSQL sources. Nobody reads their notices."""
    kill_after = rng.randrange(1, 2 * len(cases) + 2)
    errors = world.connect.run([each.history.source for each in cases], kill_after=kill_after)
    for case in cases:
        for copy in list(case.copies) if case.history.name in errors else ():
            case.fail(copy, f"the source has failed: {errors[case.history.name]}")


def _deliver(world, cases, rng):
    """Run the sinks. Follow the advice of those that stop, and run them again."""
    waiting = [(case, copy) for case in cases for copy in case.copies]
    rng.shuffle(waiting)
    kill_after = rng.randrange(1, len(waiting) + 1) if waiting else None
    for stops in range(MAX_STOPS + 1):
        errors = world.connect.run([copy.definition for _, copy in waiting], kill_after=kill_after)
        kill_after = None
        waiting = [
            (case, copy)
            for case, copy in waiting
            if (error := errors.get(copy.definition["name"])) and _recover(world, case, copy, error, stops)
        ]


def _recover(world, case, copy, error, stops):
    if not case.history.names() & set(re.findall(r"\w+", error)):
        case.fail(copy, f"it has stopped without naming a field: {error}")
    elif stops == MAX_STOPS:
        case.fail(copy, f"its advice does not help: {error}")
    elif remedy := advice.follow(copy, error):
        case.stopped(copy.kind, error, remedy)
    else:
        case.fail(copy, f"it has stopped without advice that can be followed: {error}")
    return copy in case.copies
