"""Parquet's types that Arrow does not decode are refused, instead of being read as their stored bytes."""

from io import BytesIO

import duckdb
import pytest

from streamkeep.connect.connectors.files.reading.listing import signature_of
from streamkeep.connect.connectors.files.reading.parquet_reader import parquet_chunks
from streamkeep.connect.connectors.files.reading.progress import Progress
from streamkeep.connect.connectors.files.reading.rows import UnreadableError


@pytest.mark.parametrize(
    ("value", "kind"),
    [
        ("interval 2 day", "INTERVAL"),
        ("[{'a': interval 1 hour}]", "INTERVAL"),
        ("{'x': 1}::variant", "VARIANT"),
    ],
)
def test_the_error_names_the_column_and_its_type(tmp_path, value, kind):
    path = tmp_path / "a.parquet"
    duckdb.sql(f"copy (select 1 as id, {value} as took) to '{path}'")
    with pytest.raises(UnreadableError, match=f"column 'took.*' has the type {kind}"):
        list(parquet_chunks(BytesIO(path.read_bytes()), Progress(path.name, signature_of(path))))
