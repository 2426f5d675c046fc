"""Where a column's type comes from, and what a read says when its answer is partial."""

from __future__ import annotations

import json
import uuid
from datetime import UTC, date, datetime, time
from decimal import Decimal

import duckdb
import pandas
import polars
import pyarrow as pa
import pytest

from streamkeep.blocking import Producer
from streamkeep.connect import Record
from streamkeep.connect.settings.transforms import Cast, Drop, Mask, Rename
from streamkeep.datatypes.declarations import TYPES_HEADER, declarations_text, parse_declarations
from streamkeep.tables import ColumnError, TopicTable, scanning, send_table, to_arrow
from tests.support.tables import KEEP_FOREVER, START_MS
from tests.unit.tables.test_decoding import batch
from tests.unit.tables.test_topic_table import put, send

ID = uuid.UUID(int=5)


def column(*values, published=None, **options):
    headers = {0: [(TYPES_HEADER, published)]} if published else None
    records = batch(*(json.dumps({"a": each}).encode() for each in values), headers=headers)
    return to_arrow(records, **{"types": "full"} | options)["a"]


@pytest.mark.parametrize(
    "values",
    [
        ["2024-03-25T08:00:00Z", "2024-03-25T09:00:00.5+02:00"],
        ["2024-03-25 08:00:00", None],
        ["2024-03-25"],
        ["08:00:00"],
        [str(ID)],
        [[1, 2], [], None],
        [{"x": 1, "y": ["2024-03-25"]}, {"x": 1.5}],
    ],
    ids=str,
)
def test_inference_finds_the_types_that_duckdb_finds_and_the_basic_types_keep_text(values, tmp_path):
    (path := tmp_path / "a.json").write_text("".join(json.dumps({"a": each}) + "\n" for each in values))
    query = "typeof(a), a::varchar"
    with duckdb.connect() as database:
        ours = database.from_arrow(pa.table({"a": column(*values)})).project(query).fetchall()
        assert ours == database.read_json(str(path)).project(query).fetchall()
    assert column(*values, types="basic").type == pa.string()


@pytest.mark.parametrize(
    "values",
    [
        ["2024-02-30"],
        ["25/03/2024"],
        ["2024-03-25", "soon", "later"],
        ["007"],
        [[1, "a"]],
        [{}],
        [{"x": 1, "X": 2}],
    ],
    ids=str,
)
def test_what_is_ambiguous_or_mixed_stays_the_text_that_it_was(values):
    assert column(*values).equals(column(*values, types="basic"))


def test_a_declaration_beats_the_writer_and_the_writer_beats_inference():
    assert column("9.90", published=b"a=decimal(4,2)").to_pylist() == [Decimal("9.90")]
    assert column("9.90", published=b"a=decimal(4,2)", columns={"a": "double"}).to_pylist() == [9.9]
    assert column("2024-03-25", published=b"a=text").to_pylist() == ["2024-03-25"]


@pytest.mark.parametrize(
    "header", [b"a=integer", b"a=later_type", b"\xff", b"a=" + b"list<" * 9_999, b"b=text"], ids=len
)
def test_a_header_that_is_wrong_or_unreadable_leaves_the_type_to_inference(header):
    assert column("2024-03-25", published=header).to_pylist() == [date(2024, 3, 25)]


def test_declarations_can_be_written_and_read_with_any_name():
    columns = {"a b": "decimal(10,2)", 'x,="': 'struct<"p: q": list<uuid>, r: map<text, double>>'}
    assert parse_declarations(declarations_text(columns)) == columns
    assert parse_declarations(" a b = decimal(10, 2)\r\nc=text, ") == {"a b": "decimal(10,2)", "c": "text"}
    for bad in ("a", "a=int", "a=decimal", "a=decimal(39,0)", "a=list<text", "a=map<text>", "a=text b"):
        with pytest.raises(ValueError, match="columns: "):
            parse_declarations(bad)


def test_transforms_keep_the_published_types_true():
    record = Record("t", b'{"a":"1.0","b":"2.0","c":"3.0","d":"4.0"}')
    record.headers = [(TYPES_HEADER, b"a=decimal,b=decimal,c=decimal,d=decimal")]
    for transform in (Rename({"a": "z"}), Drop({"b"}), Mask({"c"}, 0), Cast({"d": "string"})):
        transform(record)
    assert record.headers == [(TYPES_HEADER, b"z=decimal,d=text")]


@pytest.mark.parametrize(
    "make",
    [
        lambda: polars.DataFrame({"c": [ID]}),
        lambda: polars.DataFrame({"c": polars.Series([[1]], dtype=polars.List(polars.Int128))}),
        lambda: pandas.DataFrame({"c": [time(1, tzinfo=UTC)]}),
        lambda: pandas.DataFrame({"c": [{"at": [time(1, tzinfo=UTC)]}]}),
        lambda: pandas.DataFrame({"c": [date(2024, 1, 1), datetime(2024, 1, 1, 8)]}),
        lambda: pandas.DataFrame({"c": [datetime(2024, 1, 1), 5]}),
        lambda: pandas.DataFrame({"c": [date(2024, 1, 1), 45_000]}),
        lambda: pandas.DataFrame({"c": [pandas.Timedelta(days=1), 5]}, dtype=object),
        lambda: pandas.DataFrame({"c": [pandas.Timestamp(1)]}, dtype=object),
        lambda: pandas.DataFrame({"c": [{"took": [pandas.Timedelta(1_001)]}]}),
        lambda: pandas.DataFrame({"c": pandas.interval_range(0, 1)}),
        lambda: pandas.DataFrame({"c": [1.5, True]}),
        lambda: pandas.DataFrame({"c": [[b"a", "b"]]}),
        lambda: pandas.DataFrame({"c": [7, 8]}).rename_axis("c"),
        lambda: pandas.DataFrame({"c": [object()]}),
        lambda: pa.table({"c": pa.array([[("k", 1), ("k", 2)]], pa.map_(pa.string(), pa.int8()))}),
        *(
            lambda value=value: duckdb.connect().sql(f"select {value} as c")
            for value in (
                "[1::variant]",
                "union_value(a := 1)",
                "'101'::bit",
                "1::bignum",
                "{'a': 1::uhugeint}",
            )
        ),
        lambda: duckdb.connect().sql("select 1::variant as c").to_arrow_table(),
        lambda: duckdb.connect().sql("select union_value(a := 1) as c").to_arrow_table(),
    ],
)
def test_a_column_that_would_be_changed_is_refused_by_name(make):
    with pytest.raises(ValueError, match="column 'c'"):
        send_table(None, "t", make())


def test_nulls_among_time_objects_are_sent_as_null(cluster, client):
    times = [pandas.Timestamp("2024-01-01"), pandas.NaT, float("nan"), pandas.NA, None]
    send(client, topic := cluster.topic(), pandas.DataFrame({"c": times}, dtype=object))
    assert [each.value for each in cluster.records(topic)][1:] == [b'{"c":null}'] * 4


def test_values_have_the_same_form_in_keys_categories_and_lists(cluster, client):
    frame = pandas.DataFrame({"id": [ID], "f": pandas.Categorical([float("inf")])})
    send(client, topic := cluster.topic(), frame, key="id")
    send(client, topic, duckdb.connect().sql(f"select '{ID}'::uuid as id, [interval 3 day] as f"), key="id")
    assert [(each.key.decode(), json.loads(each.value)["f"]) for each in cluster.records(topic)] == [
        (str(ID), "Infinity"),
        (str(ID), ["P3D"]),
    ]


def test_only_declared_text_is_sent_as_json(cluster, client):
    table = pa.table({"a": ['{"x": 1.10}'], "b": ["[1]"], "n": ["12"], "f": [float("nan")]})
    send(client, topic := cluster.topic(), table, columns={"a": "json", "n": "integer", "f": "double"})
    assert cluster.records(topic)[0].value == b'{"a":{"x": 1.10},"b":"[1]","n":12,"f":"NaN"}'
    with pytest.raises(ValueError, match="row 1: column 'a' cannot be sent as json"):
        send(client, topic, pa.table({"a": ["1", "{"]}), columns={"a": "json"})
    with pytest.raises(ValueError, match="no column 'typo'"):
        send(client, topic, table, columns={"typo": "json"})


def test_every_record_publishes_the_types_that_its_value_does_not_show(cluster, client):
    send(client, topic := cluster.topic(), pa.table({"n": [1] * 3, "p": [Decimal("1.50")] * 3}))
    complete = [(TYPES_HEADER, b"n=integer,p=decimal(3,2)")]
    assert [list(each.headers) for each in cluster.records(topic)] == [
        complete,
        [(TYPES_HEADER, b"p=decimal(3,2)")],
        complete,
    ]


def test_the_sample_has_the_newest_records_however_large_they_are(cluster, client, monkeypatch):
    monkeypatch.setattr(scanning, "SAMPLE_BYTES", 20_000)
    values = [
        {"text": "x" * (10 if n < 900 else 1_000), f"last{n}": 1} if n > 898 else {} for n in range(1_000)
    ]
    with Producer(client) as producer:
        topic = cluster.topic()
        for start in range(0, 1_000, 50):
            producer.send_many(
                topic, [json.dumps(each).encode() for each in values[start : start + 50]]
            ).result()
    names = TopicTable(client, topic).schema.names
    assert "last999" in names and "last899" not in names


@pytest.mark.parametrize("latest", [False, True])
def test_a_whole_read_names_the_fields_that_the_sample_missed(cluster, client, latest):
    values = [b'{"n": 1, "s": {"x": 1}}'] * 1_100
    values[550] = b'{"n": 1, "s": {"x": 1, "y": 2}, "refund": 5}'
    put(client, topic := cluster.topic(), values, keys=[b"%d" % n for n in range(1_100)])
    table = TopicTable(client, topic, types="full", latest=latest, on_notice=(notices := []).append)
    assert sum(map(len, table.batches(["n"]))) == 1_100 and not notices
    table.to_arrow()
    (notice,) = notices
    assert "'refund', 's.y'" in str(notice) and notice.columns == {"refund": "integer", "s": "json"}


def test_a_read_says_that_an_open_transaction_holds_records_back(cluster, client, caplog):
    put(client, topic := cluster.topic(settings=KEEP_FOREVER), [b'{"n": 1}'], timestamps_ms=START_MS)
    with Producer(client, transactional_id=topic) as producer:
        (transaction := producer.begin_transaction()).send(topic, b'{"n": 2}').result()
        put(client, topic, [b'{"n": 3}'])
        assert len(TopicTable(client, topic, until=START_MS).to_arrow()) == 0 and not caplog.text
        assert len(TopicTable(client, topic).to_arrow()) == 1
        transaction.abort()
    assert "an open transaction holds back up to 2 records" in caplog.text


def test_keys_that_do_not_fit_still_count_in_the_latest_values(cluster, client):
    put(client, topic := cluster.topic(), [b'{"n": 1}'] * 3, keys=[b"a", b"\xfe", b"\xff"])
    options = {"latest": True, "columns": {"_key": "text"}}
    assert len(TopicTable(client, topic, on_error="null", **options).to_arrow()) == 3
    with pytest.raises(ColumnError, match="_key"):
        TopicTable(client, topic, **options).to_arrow()


def test_a_registered_table_warns_of_a_bound_on_times_that_it_has_as_text(cluster, client, caplog):
    put(client, topic := cluster.topic(), [b'{"paid": "2024-03-25T08:00:00Z"}'])
    with duckdb.connect() as database:
        TopicTable(client, topic, types="basic").register(database, "t")
        database.sql("from t where paid >= '2024-03-25 09:00'").fetchall()
    assert "columns={'paid': 'timestamp'}" in caplog.text


def test_published_decimals_and_times_compare_rightly_by_default(cluster, client):
    sent = pa.table({"price": [Decimal("9.90"), Decimal("10.00")], "day": [date(2024, 3, 25)] * 2})
    with Producer(client) as producer:
        send_table(producer, topic := cluster.topic(partitions=1), sent)
    read = TopicTable(client, topic).to_arrow().select(sent.schema.names)
    assert read.equals(sent) and read.to_pandas()["price"].max() == Decimal("10.00")


@pytest.mark.parametrize("published", [None, b"a=uuid"])
def test_a_uuid_is_found_by_its_text_in_dataframes_by_default(published, caplog):
    headers = {0: [(TYPES_HEADER, published)]} if published else None
    table = to_arrow(batch(json.dumps({"a": str(ID), "b": [{"c": str(ID)}]}).encode(), headers=headers))
    assert len(polars.DataFrame(table).filter(a=str(ID))) == (table.to_pandas()["a"] == str(ID)).sum() == 1
    assert table["b"].to_pylist() == [[{"c": str(ID)}]] and not caplog.text
