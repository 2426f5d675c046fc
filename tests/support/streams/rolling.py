"""An application in memory whose tasks can each run another version of its program."""

import json
from contextlib import nullcontext
from dataclasses import replace
from functools import cache

from msgspec import structs

from streamkeep.streams import App
from streamkeep.streams.engine.context import Write
from streamkeep.streams.engine.filling.filler import Filler
from streamkeep.streams.engine.offset_metadata import metadata_of
from streamkeep.streams.engine.state.store import MemoryBackend
from streamkeep.streams.memory_run import MemoryRun
from streamkeep.streams.runtime.fill_plan import plan_filling
from streamkeep.streams.topology.about import about, successor
from streamkeep.streams.topology.code_changes import describe_code_changes
from streamkeep.streams.topology.layout import Layout, external_topics
from streamkeep.streams.topology.planner import plan


class Rolling:
    """A version is a function that declares steps on an App. Tasks go by their numbers."""

    def __init__(self, version, partitions=2, **options):
        self._partitions, self._options, self._about = partitions, options, None
        self._plan = cache(self._plan)
        layout, _ = self._plan(version)
        self.run = MemoryRun(layout, App("app", **options)._options, now_ms=1_000)
        self.specs = list(layout.tasks)
        self.deploy(version)

    def deploy(self, version, tasks=None):
        for number in range(len(self.specs)) if tasks is None else tasks:
            for _ in self.start(number, version):
                pass
        self.run.settle()

    def start(self, number, version):
        """Restart a task from its last commit, and return the parts of its filling."""
        (layout, filling), run = self._plan(version), self.run
        del run.tasks[self.specs[number]]
        self.specs[number] = layout.tasks[number]
        run.environment = replace(
            run.environment, partitions=layout.partitions, right_versions=filling.right_versions
        )
        run.start(self.specs[number])
        return Filler(self.task(number), filling, self._read, lambda _: nullcontext(MemoryBackend())).run()

    def task(self, number):
        return self.run.tasks[self.specs[number]]

    def check(self, version, reset=()):
        layout, filling = self._plan(version)
        kept = {topic: each for topic, each in self._about.internal.items() if each.step not in reset}
        stored = structs.replace(self._about, internal=kept)
        offsets = {each: metadata_of(at) for each, at in self.run._offsets.items()}
        return [each.text for each in describe_code_changes(layout, stored, "changed", filling, offsets)]

    def write(self, topic, key, row):
        self.run.write(Write(topic, [key.encode()], [None if row is None else json.dumps(row).encode()], [1]))

    def send(self, topic, **rows):
        for key, row in rows.items():
            self.write(topic, key, row)
        self.run.settle()

    def records(self, topic):
        pairs = (pair for each in self.run.topics[topic] for pair in zip(each.keys, each.values, strict=True))
        return [(key.decode(), value and json.loads(value)) for key, value in pairs]

    def rows(self, topic):
        return {key: row for key, row in dict(self.records(topic)).items() if row is not None}

    def _read(self, partition, end):
        return [batch.split(end)[0] for batch in self.run._logs[partition]]

    def _plan(self, version):
        version(app := App("app", **self._options))
        graph = plan(app._graph)
        layout = Layout(graph, dict.fromkeys(external_topics(graph), self._partitions))
        self._about = successor(self._about or about(layout), about(layout))
        return layout, plan_filling(graph, self._about)
