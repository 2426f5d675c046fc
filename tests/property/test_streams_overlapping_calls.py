"""Random topologies equal a plain loop, however calls finish and tasks commit or crash. SEEDS runs more."""

import os
from itertools import count
from random import Random

import pytest

from streamkeep.streams import App
from streamkeep.streams.engine.context import Write
from streamkeep.streams.runtime.turns import Turns
from tests.support.streams.random_topology import Case, batches


async def same(value):
    return value


class CallingCase(Case):
    def _maybe_rekey(self, stream, events):
        return super()._maybe_rekey(stream.map_async(same, concurrency=3, value=int), events)


class RandomCaller:
    """Finishes a few of the calls of `same` in each wait."""

    def __init__(self, rng):
        self._rng, self._open = rng, []

    def start(self, calls):
        self._open += [(calls, index) for index in range(len(calls.values))]

    def cancel(self, calls):
        self._open = [each for each in self._open if each[0] is not calls]

    def queued(self, _policy):
        return 0

    def wait(self, _timeout_s):
        for _ in range(min(len(self._open), self._rng.choice([0, 1, 10]))):
            calls, index = self._open.pop(self._rng.randrange(len(self._open)))
            calls.results[index] = calls.values[index]
            calls.unfinished -= 1


def stumble(run, rng):
    caller = run.environment.caller = RandomCaller(rng)
    turns = Turns(caller, count(step=0.001).__next__)
    for spec in run.tasks:
        run.start(spec)
    for _ in range(rng.choice([20, 200])):
        turns.set_tasks(run.tasks.values())
        turns.run(0.02)
        for paced in turns.committable():
            if rng.random() < 0.5:
                run.commit(paced.task)
                paced.note_commit()
        if rng.random() < 0.1:
            run.start(rng.choice(list(run.tasks)))
    turns.set_tasks(())
    for spec in run.tasks:
        run.start(spec)


for_seeds = pytest.mark.parametrize("seed", range(int(os.environ.get("SEEDS", "12"))))


@for_seeds
def test_results_depend_on_the_log_alone(seed):
    case = CallingCase(seed)
    with case.app.test(partitions=case.partitions) as test:
        for topic, partitions in case.logs.items():
            for partition, records in enumerate(partitions):
                for columns in batches(records, case.rng):
                    test._run.write(Write(topic, *columns, partition=partition))
        stumble(test._run, case.rng)
        test.end()
        case.check(
            lambda topic: [
                (each.key, each.value, each.timestamp_ms)
                for each in test.records(topic, key=bytes, value=bytes)
            ]
        )


@for_seeds
def test_dead_letters_and_the_parts_of_a_record_are_written_once(seed):
    app = App("a", errors="dead")
    parts = app.stream("in", value=int).map_async(same).flat_map(lambda n: [n // bool(n % 23)] * 3)
    parts.map_async(same).to("out")
    with app.test() as test:
        test._run.write(Write("in", None, [b"%d" % n for n in range(200)]))
        stumble(test._run, Random(seed))
        test.end()
        assert [n for _, n in test.read("out")] == [n for n in range(200) if n % 23 for _ in range(3)]
        assert [int(each.value) for each in test.records("dead", value=bytes)] == list(range(0, 200, 23))
