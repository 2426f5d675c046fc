"""What `shards` derives from a broker's settings."""

from pathlib import Path

import pytest

from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.settings import BrokerSettings
from streamkeep_common.settings.shards import shard_overrides


def shards(**texts):
    texts = {"id": "3", "data_dirs": "/a,/b", "shards": "3"} | texts
    return [BrokerSettings.of(texts | each) for each in shard_overrides(BrokerSettings.of(texts))]


def test_the_first_shard_keeps_the_id_ports_and_directories_and_all_have_one_rack():
    first, second, third = shards()

    assert (first.id, first.listen, first.data_dirs) == (3, "127.0.0.1:7201", (Path("/a"), Path("/b")))
    assert (second.id, second.listen, third.id, third.listen) == (
        1003,
        "127.0.0.1:7211",
        2003,
        "127.0.0.1:7221",
    )
    assert third.data_dirs == (Path("/a/shard-2"), Path("/b/shard-2"))
    assert {first.rack, second.rack, third.rack} == {"broker-3"}
    assert {each.rack for each in shards(rack="east")} == {"east"}


def test_every_fixed_port_is_derived_and_free_ports_stay_free():
    assert (shards()[1].record_port, shards()[1].metrics_listen) == (0, "127.0.0.1:0")
    assert shards(metrics_listen="")[1].metrics_listen == ""
    outside = {"listeners.outside.listen": "[::]:9092", "listeners.outside.advertised": "b.test:19092"}
    ports = {"record_port": "7202", "advertised_record_port": "8202", "metrics_listen": "0.0.0.0:7209"}

    shard = shards(advertised="b.test:8201", **ports, **outside)[2]

    assert (shard.advertised, shard.metrics_listen) == ("b.test:8221", "0.0.0.0:7229")
    assert (shard.record_port, shard.advertised_record_port) == (7222, 8222)
    assert (shard.listeners[0].listen, shard.listeners[0].advertised) == ("[::]:9112", "b.test:19112")


@pytest.mark.parametrize(
    ("texts", "message"),
    [
        ({"id": "1000"}, "needs an id below 1000"),
        ({"listen": "127.0.0.1:65520"}, "shard 2 would need port 65540 for listen"),
        ({"record_port": "7221"}, "record_port of shard 0 and listen of shard 2 would both be port 7221"),
        ({"metrics_listen": "0.0.0.0:7211"}, "would both be port 7211"),
        ({"advertised": "b.test:1", "advertised_record_port": "11"}, "would both be port 11"),
    ],
)
def test_ids_and_ports_that_could_collide_are_refused(texts, message):
    with pytest.raises(InvalidSettingError, match=message):
        shards(**texts)
