"""A time range has exactly its records, or else a warning that says how to get them."""

import duckdb
import pytest

from streamkeep.errors import TimedOutError
from streamkeep.tables import TopicTable
from streamkeep.tables.time_range import CutOff
from tests.support.tables import KEEP_FOREVER, START_MS
from tests.unit.tables.test_topic_table import COMPACTED, put


def topic_with(cluster, client, times, **settings):
    topic, times_ms = cluster.topic(settings=KEEP_FOREVER | settings), [START_MS + each for each in times]
    keys = [b"%d" % each for each in times]
    put(client, topic, [b'{"n": 1}'] * len(times), keys=keys, timestamps_ms=times_ms)
    return topic


def count(client, topic, where="true", **bounds):
    notices, bounds = [], {name: START_MS + each for name, each in bounds.items()}
    with duckdb.connect() as database:
        TopicTable(client, topic, on_notice=notices.append, **bounds).register(database, "t")
        return database.sql(f"select count(*) from t where {where}").fetchall()[0][0], list(map(str, notices))


@pytest.mark.parametrize("bounds", [{"since": 10}, {"until": 20}, {"since": 10, "until": 20}])
@pytest.mark.parametrize(
    "times",
    [range(3_000), [*range(50)] * 2, [*range(4_000)] * 3, range(50, 0, -1), [2, 1, 15, 12, 31, 30]],
    ids=["ordered", "backfill", "long backfills", "descending", "no crossing"],
)
def test_a_range_is_exact_or_names_the_exact_condition(cluster, client, times, bounds):
    topic = topic_with(cluster, client, times)
    exact = sum(bounds.get("since", 0) <= each < bounds.get("until", 10**6) for each in times)
    found, notices = count(client, topic, **bounds)
    assert len(notices) == (found != exact)
    for each in notices:
        assert count(client, topic, each.partition("filter by ")[2]) == (exact, [])


def test_a_query_that_excludes_the_earlier_records_itself_gets_no_warning(cluster, client):
    where = f"_timestamp >= make_timestamptz({START_MS + 5}000)"
    assert count(client, topic_with(cluster, client, [5, 1, 6]), where, since=5) == (2, [])


def test_the_past_of_a_compacted_topic_comes_with_a_warning(cluster, client):
    topic = topic_with(cluster, client, [1, 2], **COMPACTED)
    assert count(client, topic, until=3) == (2, [])
    assert ["is compacted" in each for each in count(client, topic, until=2)[1]] == [True]


def test_records_after_the_bound_that_cannot_be_read_do_not_fail_the_query(cluster, client, monkeypatch):
    def fail(*_):
        raise TimedOutError("the bucket is down")

    monkeypatch.setattr(CutOff, "_read", fail)
    found, (notice,) = count(client, topic_with(cluster, client, [1, 2]), until=2)
    assert found == 1 and "could not be checked" in notice and "the bucket is down" in notice


def test_a_batch_after_the_bound_is_fetched_once_and_examined_to_its_end(cluster, client, monkeypatch):
    topic, fetched, read = cluster.topic(partitions=15, settings=KEEP_FOREVER), [], CutOff._read
    for partition in range(15):
        put(client, topic, [b"{}"] * 2_048, partition=partition, timestamps_ms=[START_MS + 5] * 2_048)
    monkeypatch.setattr(CutOff, "_read", lambda *given: (fetched.extend(given[-1]), read(*given)))
    table = TopicTable(client, topic, until=START_MS)
    assert (len(fetched), table.stats.records_sampled) == (15, 15 * 2_048)
