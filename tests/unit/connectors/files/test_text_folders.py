"""Readers infer the types of JSON Lines and CSV from the values, so one column must not mix two types."""

import pytest

from streamkeep.connect import Refused
from streamkeep.connect.settings.transforms import Rename
from tests.unit.connectors.files.test_folder_rule import advised, lake

__all__ = ["lake"]

REGISTRY = {"schema_registry": "http://registry.invalid"}


@pytest.mark.parametrize(
    ("file_format", "first", "second", "types"),
    [
        ("csv", 100, "9 kg", ("integer", "text")),
        ("jsonl", True, 5, ("boolean", "integer")),
        ("jsonl", "a", "YQ==", ("text", "binary")),
        ("jsonl", [{"a": 1}], [{"a": "x"}], ("list<struct<a: integer>>", "list<struct<a: text>>")),
    ],
)
@pytest.mark.parametrize("mixes", [False, True])
async def test_another_published_type_stops_the_sink(lake, file_format, first, second, types, *, mixes):
    lake.settings = {"format": file_format, **REGISTRY}
    await lake.flush({"v": first}, types=f"v={types[0]}")
    records = lake.records({"v": second}, types=f"v={types[1]}")
    with pytest.raises(Refused, match="the field 'v' now has the type") as error:
        await lake.write(records)
    if mixes:
        await lake.follow(error.value, records)
        assert None not in lake.read()
    else:
        await lake.write(list(map(Rename(**advised(error.value, "fields")), records)))
        assert lake.read() == [first, None]


@pytest.mark.parametrize(
    ("file_format", "wider", "value"),
    [(each, *wider) for each in ("jsonl", "csv") for wider in (("double", 2.5), ("decimal", "2.5"))],
)
async def test_a_number_widens(lake, file_format, wider, value):
    lake.settings = {"format": file_format, **REGISTRY}
    await lake.flush({"v": 1}, types="v=integer")
    await lake.flush({"v": value}, types=f"v={wider}")
    assert lake.read() == [1, 2.5]
