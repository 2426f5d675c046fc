"""The key None of a Streams table is NULL in SQL."""

import pytest

from streamkeep.datatypes.row_keys import NULL_KEY_HEADER
from streamkeep.tables import to_arrow
from tests.unit.tables.test_decoding import batch

MARKED = [NULL_KEY_HEADER]


@pytest.mark.parametrize(
    ("null", "columns", "expected"),
    [(b"\0null", None, "7"), (b"null", None, "7"), (b"null", {"_key": "integer"}, 7)],
)
def test_a_marked_key_is_null(null, columns, expected, caplog):
    records = batch(b"{}", b"{}", keys=[null, b"7"], headers={0: MARKED, 1: MARKED})
    assert to_arrow(records, columns=columns)["_key"].to_pylist() == [None, expected]
    assert not caplog.text


def test_the_text_null_stays_text():
    records = batch(b"{}", b"{}", keys=[b"null", b"\0null"], headers={1: MARKED})
    assert to_arrow(records)["_key"].to_pylist() == ["null", None]
