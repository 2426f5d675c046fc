"""Misplaced keys that a topic already has are refused before any task writes a result."""

from uuid import uuid4

import pytest

from streamkeep.blocking import Admin, Producer
from streamkeep.streams import App, TopologyError
from streamkeep.streams.runtime import key_samples
from streamkeep_common.partitioning import positive_murmur2
from tests.integration.test_streams_deployments import cluster

__all__ = ["cluster"]

KEYS = [b"shop-%d" % number for number in range(30)]


def joining(name):
    app = App(name)
    rates = app.table(f"{name}-rates", key=str, value=int)
    sales = app.stream(f"{name}-sales", key=str, value=int)
    sales.join(rates, lambda sale, rate: sale * rate, latest=True).to(f"{name}-out")
    return app


@pytest.mark.parametrize("is_newest", [False, True])
@pytest.mark.parametrize("topic", ["sales", "rates"])
def test_one_misplaced_key_at_either_end_is_refused_before_anything_is_created(
    cluster, monkeypatch, topic, is_newest
):
    monkeypatch.setattr(key_samples, "_CHECKED_RECORDS", 5, raising=False)
    name = "m" + uuid4().hex[:8]
    stray = next(key for key in KEYS if positive_murmur2(key) % 3 == 0)
    with Admin(cluster.bootstrap) as admin, Producer(cluster.bootstrap) as producer:
        for each in ("rates", "sales"):
            admin.create_topic(f"{name}-{each}", partitions=3)
            records = [(key, None) for key in KEYS]
            if each == topic:
                records.insert(len(records) if is_newest else 0, (stray, 2))
            for key, partition in records:
                producer.send(f"{name}-{each}", b"1", key=key, partition=partition)
                producer.flush()

        with pytest.raises(TopologyError, match=rf"at_start.py:\d+: key .* of topic '{name}-{topic}' is in"):
            joining(name).run(cluster.bootstrap, until="end")

        created = {each.name for each in admin.list_topics() if each.name.startswith(name)}
    assert created == {f"{name}-rates", f"{name}-sales"}
