"""Small Celery programs from seeds, and what Celery promises about each. This module performs no I/O.

A *run* is one attempt at one step, named `SEED.NUMBER#RETRIES`.
"""

import itertools
import random
from dataclasses import dataclass

from tests.support.celery_shop import ODD_NAME

POOLS = ("prefork", "threads", "gevent", "solo")
DEPLOYMENTS = ("none", "rolling", "restart", "kill")
SEEDS_IN_A_BLOCK = 48
"""The programs of a block that have the same pool share their workers."""
QUEUES = ("celery", ODD_NAME, "videos")
"""In the order in which the application declares them."""
ROUTES = {
    "default": "celery",
    "queue": ODD_NAME,
    "task_routes": ODD_NAME,
    "direct": ODD_NAME,
    "topic": "videos",
}
"""The ways to choose a queue, and where each leads."""
PRIORITIES_IN_A_STEP = 3
LONGEST_COUNTDOWN_S = 2.5


@dataclass(frozen=True)
class Setup:
    """How the workers of some programs are started and replaced."""

    pool: str
    slots: int
    acks_late: bool
    prefetch_multiplier: int
    queue_order: str
    deployment: str

    @classmethod
    def of(cls, seed):
        block, pool = seed // SEEDS_IN_A_BLOCK, seed % len(POOLS)
        rng = random.Random(f"setup {block} {pool}")
        return cls(
            pool=POOLS[pool],
            slots=1 if POOLS[pool] == "solo" else rng.choice([1, 3]),
            acks_late=rng.random() < 0.5,
            # With gevent, Celery acknowledges only every 2 s while it gets no task, so 1 crawls on Redis.
            prefetch_multiplier=max(rng.choice([1, 4]), 4 if POOLS[pool] == "gevent" else 1),
            queue_order=rng.choice(["round_robin", "priority", "sorted"]),
            deployment=DEPLOYMENTS[(block + pool) % len(DEPLOYMENTS)],  # Four blocks have every pair.
        )


@dataclass(frozen=True)
class Step:
    name: str
    route: str
    priority: int | None
    countdown_s: float | None
    retries: int
    retry_after_s: float
    takes_s: float
    fate: str
    """One of succeeds, fails, revoked and expired."""

    @property
    def runs(self):
        attempts = 0 if self.fate in ("revoked", "expired") else self.retries + 1
        return [f"{self.name}#{number}" for number in range(attempts)]


@dataclass(frozen=True)
class Chain:
    parts: tuple


@dataclass(frozen=True)
class Chord:
    header: tuple
    body: Step


@dataclass(frozen=True)
class Program:
    """`backlog` is sent before the first worker starts, and `later` just before that worker is replaced."""

    backlog: tuple
    later: tuple

    @classmethod
    def of(cls, seed):
        rng, numbers = random.Random(f"program {seed}"), itertools.count()
        has_priorities = rng.random() < 0.6

        def step():
            return Step(
                name=f"{seed}.{next(numbers)}",
                route=rng.choice(list(ROUTES)),
                priority=rng.choice([None, *range(10)]) if has_priorities else None,
                countdown_s=round(rng.uniform(0.1, LONGEST_COUNTDOWN_S), 2) if rng.random() < 0.2 else None,
                retries=rng.choice([0, 0, 0, 0, 1, 2]),
                retry_after_s=rng.choice([0, 0.3]),
                takes_s=rng.choice([0, 0, 0, 0.03]),
                fate=rng.choices(["succeeds", "fails", "revoked", "expired"], [16, 1, 2, 1])[0],
            )

        def chord():
            return Chord(tuple(step() for _ in range(rng.randint(2, 3))), step())

        def chain():
            return Chain((step(), rng.choice([step, step, chord])(), step()))

        def calls():
            return tuple(rng.choices([step, chain, chord], [6, 1, 1])[0]() for _ in range(rng.randint(3, 7)))

        return cls(calls(), calls())


def steps_in(call):
    match call:
        case Chain(parts):
            return [step for part in parts for step in steps_in(part)]
        case Chord(header, body):
            return [*header, body]
    return [call]


class Promises:
    """The runs that some programs must have, each once, and the pairs of them whose order is defined."""

    def __init__(self, programs, setup):
        self.runs, self.pairs = set(), set()
        for program in programs:
            for call in (*program.backlog, *program.later):
                self._follow(call, [])
        if setup.slots == 1 and setup.deployment != "rolling":
            backlog = [call for program in programs for call in program.backlog if isinstance(call, Step)]
            self._order_backlog([each for each in backlog if each.runs and not each.countdown_s], setup)

    def _follow(self, call, after):
        """Note what a call runs after those runs. Returns its last runs, or None if it does not succeed."""
        match call:
            case Chain(parts):
                for part in parts:
                    if (after := self._follow(part, after)) is None:
                        break
                return after
            case Chord(header, body):
                ends = [self._follow(each, after) for each in header]
                return None if None in ends else self._follow(body, list(itertools.chain(*ends)))
        for run in call.runs:
            self.runs.add(run)
            self.pairs.update((earlier, run) for earlier in after)
            after = [run]
        return after if call.fate == "succeeds" else None

    def _order_backlog(self, steps, setup):
        """One slot runs a backlog by priority, then by the order of queues if it has one, then as sent."""
        queues = sorted(QUEUES) if setup.queue_order == "sorted" else QUEUES

        def rank(step):
            return (step.priority or 0) // PRIORITIES_IN_A_STEP, queues.index(ROUTES[step.route])

        for first, second in itertools.combinations(sorted(steps, key=rank), 2):
            takes_turns = setup.queue_order == "round_robin" and rank(first)[1] != rank(second)[1]
            if rank(first)[0] < rank(second)[0] or not takes_turns:
                self.pairs.add((first.runs[0], second.runs[0]))
