"""Kafka leaves the groups of an offline partition out of its listings without an error. A link notices."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from streamkeep.mirror import Endpoint
from streamkeep.mirror.sources.kafka.requests import KafkaRequests


def kafka(monkeypatch, error_code, leaders):
    requests, calls = KafkaRequests(Endpoint("kafka://kafka.test:9092")), []
    partitions = [SimpleNamespace(partition_index=number, leader_id=it) for number, it in enumerate(leaders)]
    answer = SimpleNamespace(topics=[SimpleNamespace(error_code=error_code, partitions=partitions)])
    monkeypatch.setattr(requests, "_connected", nullcontext)
    monkeypatch.setattr(requests, "_call", lambda _node, request: calls.append(request) or answer)
    return requests, calls


@pytest.mark.parametrize(
    ("error_code", "leaders", "unhosted"), [(0, [0, -1, 2], [1]), (0, [0], []), (3, [], [])]
)
def test_partitions_without_a_leader_are_found(monkeypatch, error_code, leaders, unhosted):
    assert kafka(monkeypatch, error_code, leaders)[0].unhosted_partitions() == unhosted


def test_a_principal_that_may_not_see_the_offsets_asks_once(monkeypatch):
    requests, calls = kafka(monkeypatch, 29, [])
    assert (requests.unhosted_partitions(), requests.unhosted_partitions(), len(calls)) == ([], [], 1)
