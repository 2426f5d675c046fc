"""Files whose columns differ can be queried together, by the query in the guide."""

import duckdb

from tests.support.documents import blocks
from tests.unit.connectors.files.test_writing import write

ROWS = [{"a": None, "b": 1, "c": {"x": 1}}, {"a": 1, "b": 2.5, "c": {"y": "z"}, "d": True}]


async def test_duckdb_merges_the_files_without_loss(tmp_path):
    for number, row in enumerate(ROWS):
        await write(tmp_path, [row], topic_id=str(number), format="parquet", metadata=True)
    (query,) = [block.text for block in blocks("docs/guides/connect-objects.md") if block.kind == "sql"]
    current = query.replace("s3://lake/raw/orders", str(tmp_path))
    with duckdb.connect(config={"autoinstall_known_extensions": False}) as database:
        merged = database.sql(current.splitlines()[0]).select("a, b, c, d").order("b").fetchall()
        assert merged == [(None, 1, {"x": 1, "y": None}, None), (1, 2.5, {"x": None, "y": "z"}, True)]
        assert database.sql(current).select("_key").fetchall() == [("k",)]
