"""TopicTable and send_table against an in-process cluster."""

from __future__ import annotations

import json
import threading
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal

import duckdb
import pandas
import polars
import pyarrow as pa
import pytest

import streamkeep
from streamkeep.blocking import Admin, Producer
from streamkeep.errors import ClosedError, StreamkeepError, UnknownPartitionError, UnknownTopicError
from streamkeep.serializers.protobuf import ProtobufSerializer
from streamkeep.tables import ColumnError, TopicTable, send_table, send_table_async
from streamkeep.testing import Cluster
from streamkeep_proto.v1.broker_pb2 import ListedOffset
from tests.support.tables import KEEP_FOREVER, PARTITIONS, START_MS, compare_predicates, wait_for_markers

COMPACTED = {"cleanup_policy": "compact"}


def send(client, topic: str, table, **options) -> int:
    with Producer(client) as producer:
        return send_table(producer, topic, table, **options)


def put(client, topic: str, values, **options) -> None:
    with Producer(client) as producer:
        producer.send_many(topic, values, **options).result()


@pytest.fixture(scope="module")
def numbers(cluster, client) -> str:
    """3,000 records in one partition, a millisecond apart."""
    topic = cluster.topic(settings=KEEP_FOREVER)
    send(client, topic, pa.table({"n": range(3_000), "_timestamp": range(START_MS, START_MS + 3_000)}))
    return topic


def test_nulls_times_and_large_integers_survive_the_round_trip(cluster, client) -> None:
    sent = pa.table(
        {
            "id": [73314510714175489, None, -(2**63)],
            "ratio": [0.1 + 0.2, None, 1e-300],
            "ok": [True, None, False],
            "a.b c": ["é\n", None, ""],
            "at": pa.array([1_357_034_400_000_001, None, -1], pa.timestamp("us", "UTC")),
            "day": [date(2013, 1, 1), None, date(1, 1, 1)],
            "price": pa.array([Decimal("12345678901234567890.10"), None, Decimal(0)], pa.decimal128(22, 2)),
        }
    )
    names, columns = sent.schema.names, {"at": "timestamp", "day": "date", "price": "decimal(22,2)"}
    send(client, topic := cluster.topic(), sent)
    table = TopicTable(cluster.bootstrap, topic, columns=columns)
    with duckdb.connect() as database:
        table.register(database, "t")
        assert database.sql("""select id from t where "a.b c" = '' and price = 0""").fetchall() == [
            (-(2**63),)
        ]
        through_duckdb = database.sql("from t").to_arrow_table()
    frame = pandas.DataFrame.from_arrow(table)
    assert frame["id"][0] == 73314510714175489
    for read in (frame[names], polars.DataFrame(table)[names], through_duckdb.select(names)):
        send(client, copy := cluster.topic(), read)
        assert TopicTable(client, copy, columns=columns).to_arrow().select(names).equals(sent)


def test_random_predicates_give_the_same_rows_with_and_without_pushdown(cluster, client) -> None:
    topic = cluster.topic(partitions=PARTITIONS, settings=KEEP_FOREVER)
    assert compare_predicates(client, topic, seed=1, transactions=11, predicates=32) > 3


@pytest.mark.parametrize(
    ("where", "count"),
    [
        ("_offset between 10 and 19", 10),
        ("_partition = 1", 0),
        (f"_timestamp >= make_timestamptz({START_MS + 2_990}000)", 10),
    ],
)
def test_pushdown_reads_only_the_records_that_can_match(client, numbers, where: str, count: int) -> None:
    table = TopicTable(client, numbers)
    with duckdb.connect() as database:
        table.register(database, "t")
        assert database.sql(f"select count(n) from t where {where}").fetchall() == [(count,)]
    assert (table.stats.records_read, table.stats.offsets_skipped) == (count, 3_000 - count)
    assert table.stats.records_sampled == 1_000


def test_since_and_until_select_a_range_of_offsets(client, numbers) -> None:
    since = datetime.fromtimestamp(START_MS // 1_000 + 1, UTC)
    assert TopicTable(client, numbers, since=since, until=START_MS + 1_002).to_arrow()["n"].to_pylist() == [
        1_000,
        1_001,
    ]
    assert len(TopicTable(client, numbers, since=timedelta(hours=1)).to_arrow()) == 0


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"since": datetime(2013, 1, 1)}, ValueError),
        ({"since": 1.5}, TypeError),
        ({"since": 2, "until": 1}, ValueError),
        ({"columns": {"n": "int"}}, ValueError),
        ({"columns": ["n"]}, TypeError),
        ({"on_error": "skip"}, ValueError),
        ({"partitions": [1]}, UnknownPartitionError),
    ],
)
def test_invalid_options_are_refused(client, numbers, options, error) -> None:
    with pytest.raises(error):
        TopicTable(client, numbers, **options)


def test_an_empty_topic_is_an_empty_table_with_the_declared_columns(cluster, client) -> None:
    table = TopicTable(client, cluster.topic(partitions=2), columns={"n": "integer"})
    assert polars.DataFrame(table).shape == pandas.DataFrame.from_arrow(table).shape == (0, 7)
    assert send(client, cluster.topic(), table) == 0


def test_a_table_keeps_its_end_and_notices_a_recreated_topic(cluster, client) -> None:
    put(client, topic := cluster.topic(), [b'{"n": 1}'])
    table = TopicTable(client, topic)
    put(client, topic, [b'{"n": 2}'])
    assert [table.to_arrow()["n"].to_pylist() for _ in range(2)] == [[1], [1]]
    with Admin(client) as admin:
        admin.delete_topic(topic)
    cluster.create_topic(topic)
    with pytest.raises(UnknownTopicError):
        table.to_arrow()


def test_a_compacted_topic_has_the_latest_value_of_each_key(cluster, client) -> None:
    topic = cluster.topic(settings=COMPACTED)
    put(client, topic, [b'{"n": 1}', b'{"n": 2}', b'{"n": 3}', None], keys=[b"a", b"b", b"a", b"b"])
    table = TopicTable(client, topic)
    assert table.to_arrow()["n"].to_pylist() == [3]
    assert len(TopicTable(client, topic, latest=False).to_arrow()) == 4
    put(client, topic, [b'{"n": 4}'], keys=[b"a"])
    assert table.to_arrow()["n"].to_pylist() == [4], "compaction may have removed 3 by now"


@pytest.mark.parametrize("latest", [False, True])
def test_a_misfit_outside_the_sample_stops_every_reader(cluster, client, latest: bool) -> None:
    values = [b'{"n": "NA"}' if n == 600 else b'{"n": 1}' for n in range(1_200)]
    put(client, topic := cluster.topic(), values, keys=[b"k"] * len(values))
    table = TopicTable(client, topic, latest=latest)
    with pytest.raises(ColumnError, match="partition 0, offset 600"):
        table.to_arrow()
    for read in (polars.DataFrame, pandas.DataFrame.from_arrow):
        with pytest.raises(Exception, match="partition 0, offset 600"):
            read(table)


def test_numbers_in_a_field_that_was_null_in_the_sample_do_not_become_text(cluster, client) -> None:
    nulls = [b'{"n": null, "s": null}'] * 500
    put(client, topic := cluster.topic(), [*nulls, b'{"n": 10, "s": "a"}', *nulls])
    with pytest.raises(ColumnError, match=r"offset 500.*only nulls.*'n': 'integer'"):
        TopicTable(client, topic).to_arrow()
    row = TopicTable(client, topic, columns={"n": "integer"}).to_arrow().to_pylist()[500]
    assert (row["n"], row["s"]) == (10, "a")


def test_a_declared_field_in_the_wrong_case_is_pointed_out(client, numbers, caplog) -> None:
    TopicTable(client, numbers, columns={"N": "double"})
    assert "'N'" in caplog.text and "'n'" in caplog.text


def test_a_short_range_is_read_from_the_brokers_once(client, numbers) -> None:
    table = TopicTable(client, numbers, since=START_MS + 2_200)
    assert table.to_arrow()["n"].to_pylist() == list(range(2_200, 3_000))
    assert (table.stats.records_read, table.stats.records_sampled) == (800, 0)


@pytest.mark.parametrize("ids", [[1, 2, 3], [30, 20, 10], [1, 5, 2]])
def test_a_named_pandas_index_is_sent(cluster, client, ids: list[int]) -> None:
    send(client, topic := cluster.topic(), pandas.DataFrame({"id": ids, "n": 0}).set_index("id"), key="id")
    table = TopicTable(client, topic).to_arrow()
    assert (table["id"].to_pylist(), table["_key"].to_pylist()) == (ids, list(map(str, ids)))


def test_intervals_are_sent_as_iso_8601(cluster, client) -> None:
    sql = "select unnest([interval '14 months 2 days 1.5 seconds', -interval '90 seconds', null]) as d"
    with duckdb.connect() as database:
        send(client, topic := cluster.topic(), database.sql(sql))
    written = TopicTable(client, topic, types="basic").to_arrow()
    assert written["d"].to_pylist() == ["P14M2DT1.5S", "-PT90S", None]


@pytest.mark.parametrize(
    ("table", "message"),
    [
        (pandas.DataFrame({"n": [1]}, index=pandas.date_range("2020-01-01", periods=1)), "index has no name"),
        (pandas.DataFrame({"n": [1]}, index=["a"]), "index has no name"),
        (pandas.DataFrame({"p": pandas.period_range("2020-01", periods=1, freq="M")}), "'p'.*periods"),
        (pandas.DataFrame({"d": pandas.to_timedelta([1], unit="ns")}), "column 'd'"),
        (pandas.Series([1]), "a single column"),
    ],
)
def test_a_table_that_would_lose_data_is_refused(client, numbers, table, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        send(client, numbers, table)


def test_a_serializer_decodes_values_that_are_not_json(cluster, client) -> None:
    put(client, topic := cluster.topic(), [ListedOffset(offset=7).SerializeToString(), b"\xff"])
    table = TopicTable(client, topic, value_serializer=ProtobufSerializer(ListedOffset), on_error="null")
    assert table.to_arrow()["offset"].to_pylist() == [7, None]
    assert table.stats.records_nulled == 1


def test_a_read_can_be_cancelled(client, numbers) -> None:
    table = TopicTable(client, numbers, cancel=(cancel := threading.Event()))
    cancel.set()
    with pytest.raises(ClosedError, match="cancelled"):
        table.to_arrow()


def test_a_read_without_a_leader_fails_instead_of_hanging_or_ending_early() -> None:
    with Cluster() as cluster:
        put(cluster.bootstrap, topic := cluster.topic(), [b"{}"])
        table = TopicTable(cluster.bootstrap, topic)
        table._reader._stall_timeout_ms = 100
        cluster.kill_broker(cluster.brokers[0])
        with pytest.raises(StreamkeepError, match="has a leader"):
            table.to_arrow()


def test_a_copy_keeps_keys_times_headers_tombstones_and_opaque_values(cluster, client) -> None:
    def content(topic: str) -> list:
        return [
            (each.key, each.value, each.timestamp_ms, list(each.headers)) for each in cluster.records(topic)
        ]

    for values in ([b'{"n":1}', None], [b"\xff", None]):
        source, copy = cluster.topic(), cluster.topic()
        put(client, source, values, keys=[b"\xfe", None], headers=[[("h", b"1"), ("h", b"")], None])
        assert send(client, copy, TopicTable(client, source)) == 2
        assert content(copy) == content(source)


async def test_the_async_form_encodes_keys_times_and_nan(cluster) -> None:
    topic = await cluster.aio.topic(settings=KEEP_FOREVER)
    frame = pandas.DataFrame({"b": [0, 1, 2, 3], "a": "x", "f": float("inf"), "at": "2013-01-01T10:00:00Z"})
    frame = polars.DataFrame(frame.iloc[[3, 0, 1]]).with_columns(nan=float("nan"))
    async with streamkeep.Producer(cluster.bootstrap) as producer:
        assert await send_table_async(producer, topic, frame, key=["b", "a"], timestamp="at") == 3
        with pytest.raises(TypeError, match="send_table_async"):
            send_table(producer, topic, frame)
    record = (await cluster.aio.records(topic))[0]
    assert (record.key, record.timestamp_ms) == (b'{"a":"x","b":3}', 1_357_034_400_000)
    assert json.loads(record.value) == {
        "b": 3,
        "a": "x",
        "f": "Infinity",
        "at": "2013-01-01T10:00:00Z",
        "nan": None,
    }


def test_the_unnamed_index_of_a_filtered_frame_is_not_sent(cluster, client) -> None:
    send(client, topic := cluster.topic(), pandas.DataFrame({"n": range(4)}).iloc[[3, 0, 1]])
    assert cluster.records(topic)[0].value == b'{"n":3}'


@pytest.mark.parametrize(
    ("table", "options", "message"),
    [
        (pa.table({"n": [1]}), {"key": "id"}, "no column 'id'"),
        (pa.table({"t": [START_MS, None]}), {"timestamp": "t"}, "row 1: 'null' in column 't'"),
        (pa.table([[1], [2]], names=["n", "n"]), {}, "same name"),
        (pa.table({"t": pa.array([0, 2**60], pa.timestamp("s"))}), {}, "row 1: column 't'"),
    ],
)
def test_a_row_that_cannot_be_sent_is_named(client, numbers, table, options, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        send(client, numbers, table, **options)


def test_a_transaction_sends_a_whole_table_or_nothing(cluster, client) -> None:
    topic = cluster.topic(settings=KEEP_FOREVER)
    with Producer(client, transactional_id=topic) as producer:
        with pytest.raises(ValueError, match="first 1 rows"), producer.transaction() as transaction:
            table = pa.table({"t": pa.chunked_array([[START_MS], [None]], pa.int64())})
            send_table(transaction, topic, table, timestamp="t")
        with producer.transaction() as transaction:
            send_table(transaction, topic, pa.table({"n": [1]}))
    wait_for_markers(client, topic)
    assert TopicTable(client, topic).to_arrow()["_value"].to_pylist() == ['{"n":1}']


def test_integers_beyond_64_bits_sort_and_compare_as_numbers(cluster, client) -> None:
    put(client, topic := cluster.topic(), [b'{"n": %d}' % n for n in (10**20, 9, 2**64, 10)])
    table = TopicTable(client, topic)
    with duckdb.connect() as database:
        table.register(database, "t")
        found = database.sql("select n from t where n > 9 order by n").fetchall()
    assert found == [(10,), (2**64,), (10**20,)]
    assert polars.DataFrame(table)["n"].max() == pandas.DataFrame.from_arrow(table)["n"].max() == 10**20


@pytest.mark.parametrize("value", ["'12:00:00+02'::timetz", "[{'at': '12:00:00+02'::timetz}]"])
def test_a_time_with_a_zone_is_refused_until_it_is_cast_to_text(cluster, client, value: str) -> None:
    topic = cluster.topic()
    with duckdb.connect() as database:
        with pytest.raises(ValueError, match=r"column 't' has TIMETZ.*VARCHAR"):
            send(client, topic, database.sql(f"select {value} as t"))
        send(client, topic, database.sql(f"select {value}::varchar as t"))
    (record,) = cluster.records(topic)
    assert b"12:00:00+02" in record.value


@pytest.mark.parametrize("form", ["{}", "[{}]", "{{'for': {}}}", "[{}]::interval[1]", "map([1], [{}])"])
def test_an_interval_that_duckdbs_export_would_overflow_is_refused(cluster, client, form: str) -> None:
    topic, query = cluster.topic(), f'''select 1 as n, {form} as "it's ""long"""'''
    with duckdb.connect() as database:
        with pytest.raises(ValueError, match=r"^column .*long.* has an interval with over 292 years"):
            send(client, topic, database.sql(query.format("to_hours(-3000000)")))
        send(client, topic, database.sql(query.format("to_hours(2500000)")))
    (record,) = cluster.records(topic)
    assert list(json.loads(record.value)) == ["n", 'it\'s "long"']


def test_a_copy_keeps_fields_that_the_sample_missed(cluster, client) -> None:
    values = [b'{"n": 1, "N": 2}'] * 3_000
    values[1_500] = b'{"n": 1, "rare": true}'
    put(client, source := cluster.topic(), values)
    table = TopicTable(client, source)
    assert "rare" not in table.schema.names
    send(client, copy := cluster.topic(), table, key="n")
    assert [(each.key, each.value) for each in cluster.records(copy)] == [(b"1", value) for value in values]


def test_a_key_that_pandas_has_turned_into_floats_is_refused_until_it_is_declared(cluster, client) -> None:
    topic, frame = cluster.topic(), pandas.DataFrame({"id": [7, None]})
    with pytest.raises(ValueError, match="whole numbers as floats"):
        send(client, topic, frame, key="id")
    send(client, topic, frame, key="id", columns={"id": "integer"})
    assert [each.key for each in cluster.records(topic)] == [b"7", None]
