"""A time range has exactly its records, in any order of timestamps."""

import duckdb
import pytest

from streamkeep.errors import InvalidRequestError
from streamkeep.tables import TopicTable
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
    [
        range(3_000),
        [*range(50)] * 2,
        [*range(4_000)] * 3,
        range(50, 0, -1),
        [2, 1, 15, 12, 31, 30],
        [*range(20_000), 15, *range(20_000, 60_000)],
    ],
    ids=["ordered", "backfill", "long backfills", "descending", "no crossing", "one late record"],
)
def test_a_range_has_exactly_its_records(cluster, client, times, bounds):
    topic = topic_with(cluster, client, times)
    exact = sum(bounds.get("since", 0) <= each < bounds.get("until", 10**6) for each in times)
    assert count(client, topic, **bounds) == (exact, [])


def test_a_backfill_behind_live_records_keeps_its_fields_and_headers(cluster, client):
    topic, headers = topic_with(cluster, client, [50]), [[("h", b"%d" % each)] for each in range(3)]
    put(
        client,
        topic,
        [b'{"old": 1}'] * 3,
        headers=headers,
        timestamps_ms=[START_MS + it for it in (1, 60, 2)],
    )
    rows = TopicTable(client, topic, until=START_MS + 10).to_arrow().to_pylist()
    assert [(it["old"], it["_offset"]) for it in rows] == [(1, 1), (1, 3)]
    assert ["b'2'" in str(it["_headers"]) for it in rows] == [False, True]


def test_the_past_values_of_a_compacted_topic_are_refused(cluster, client):
    topic = topic_with(cluster, client, [1, 2], **COMPACTED)
    assert count(client, topic, until=3) == (2, [])
    with pytest.raises(InvalidRequestError, match="is compacted"):
        TopicTable(client, topic, until=START_MS + 2).to_arrow()
    assert len(TopicTable(client, topic, until=START_MS + 2, latest=False).to_arrow()) == 1
