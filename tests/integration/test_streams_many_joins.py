"""A task runs even if the digests of its joins' functions do not fit into an offset's metadata."""

import pytest

from streamkeep.blocking import Consumer, Producer
from streamkeep.streams import App, TopologyError
from streamkeep.testing import Cluster

JOINS = 40


@pytest.mark.timeout(120)
def test_a_task_with_many_joins_commits_and_repeats_nothing():
    def wide(merge):
        app = App("wide")
        first, second = (app.table(each, key=str, value=int) for each in (left, right))
        for number in range(JOINS):
            first.join(second, merge, name=f"join{number}").to(out)
        return app

    with Cluster() as cluster:
        left, right, out = cluster.topic(partitions=1), cluster.topic(partitions=1), "joined"
        with Producer(cluster.bootstrap) as producer:
            for topic in (left, right):
                producer.send(topic, b"1", key=b"a")
        for _ in range(2):
            wide(max).run(cluster.bootstrap, until="end")
        with Consumer(cluster.bootstrap) as consumer:
            consumer.assign(consumer.beginning_offsets(partitions := consumer.partitions_for(out)))
            assert len(list(consumer.records(until=consumer.end_offsets(partitions)))) == JOINS
        with pytest.raises(TopologyError, match="its offsets do not say which functions"):
            wide(min).run(cluster.bootstrap, until="end")
