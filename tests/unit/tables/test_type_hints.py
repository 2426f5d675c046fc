"""The types that Streams derives change only the reads for which text would fail or be wrong."""

import json
from decimal import Decimal

import duckdb
import pyarrow as pa
import pytest

from streamctl.sql.session import Options, Session
from streamkeep.tables import TopicTable
from tests.unit.tables.test_sql_session import rows
from tests.unit.tables.test_topic_table import put

HINTS = [("streamkeep.type-hints", b"v=decimal,s=struct<w: decimal>")]


def prices(cluster, client, rare="11.125", headers=HINTS):
    """Return a topic with one value that the sample misses."""
    texts = ["8.8"] * 3_000 + [rare] + ["8.80"] * 3_000
    values = [json.dumps({"v": each, "s": {"w": each}}).encode() for each in texts]
    put(client, topic := cluster.topic(), values, headers=[headers] * len(values))
    return topic


def test_batches_and_views_read_text(cluster, client):
    table = TopicTable(client, prices(cluster, client), types="full")
    table.to_arrow()
    assert {"v": "11.125", "s": {"w": "11.125"}} in pa.Table.from_batches(
        table.batches(["v", "s"])
    ).to_pylist()
    with duckdb.connect() as database:
        table.register(database, "t")
        assert database.sql("select v, s.w from t where v like '11%'").fetchall() == [("11.125", "11.125")]


@pytest.mark.parametrize("load", [TopicTable.to_arrow, pa.table])
@pytest.mark.parametrize(("rare", "read"), [("9.125", Decimal("9.125")), ("NaN", "NaN")])
def test_a_whole_table_holds_the_decimal_that_its_sample_missed(cluster, client, load, rare, read):
    notices = []
    table = TopicTable(client, prices(cluster, client, rare), types="full", on_notice=notices.append)
    assert {"v": read, "s": {"w": read}} in load(table).select(["v", "s"]).to_pylist()
    assert len(notices) == isinstance(read, str)


def test_a_query_that_is_right_with_text_prints_the_same_with_hints(cluster, client, tmp_path):
    topics = [prices(cluster, client), prices(cluster, client, headers=[])]
    with Session(client, topics, Options(str(tmp_path))) as session:
        for query in (
            'select v, s, typeof(v) from "{}"',
            """select v || '!' from "{}" where v = '8.8'""",
            'select v from "{}" order by v::double desc limit 1',
            'select v, count(*) from "{}" group by v',
        ):
            hinted, plain = (sorted(rows(session, query.format(each))) for each in topics)
            assert hinted == plain != []


def test_a_query_that_computes_or_orders_gets_exact_numbers(cluster, client, tmp_path):
    topic = prices(cluster, client)
    for query, answer in {
        'select sum(v) from "{}"': "52811.125",
        'select sum(s.w) from "{}"': "52811.125",
        'select max(v) from "{}"': "11.125",
        'select max(s.w) from "{}"': "11.125",
        'select v from "{}" where v > 9': "11.125",
        'select max(v) from "{}" where _offset = 0': "8.8",
    }.items():
        with Session(client, [topic], Options(str(tmp_path))) as session:
            assert (rows(session, query.format(topic)), session.warnings()) == ([(answer,)], [])
