"""A row is in the folder of missing values only if its value is missing, and not merely renamed."""

import re
import shutil

import duckdb
import pytest

from streamkeep.connect import Refused
from streamkeep.connect.settings.transforms import Rename
from tests.support.source import ROOT
from tests.unit.connectors.files.test_folder_rule import NULL, advised, lake

__all__ = ["lake"]

DAY = "2024-03-25"


def values(lake):
    return [each.partition("=")[2] for each in lake.folders()]


@pytest.mark.parametrize("level", ["day(m.at)", "day(at)", "at"])
async def test_a_field_that_no_record_has_had_is_an_error_unless_it_is_optional(lake, level):
    lake.settings = {"partition_by": (level,)}
    records = lake.records({"m": {"time": 1}})
    with pytest.raises(Refused, match=r"no record has had the field '(m\.)?at'") as error:
        await lake.write(records)
    assert not lake.folders()
    lake.settings |= advised(error.value, "optional_fields")
    await lake.write(records)
    assert values(lake) == [NULL]


@pytest.mark.parametrize("settings", [{}, {"format": "jsonl"}, {"columns": {"at": "date"}}])
@pytest.mark.parametrize("between", [{}, {"placed": None}, {"placed": DAY}])
async def test_a_field_that_plain_json_renames_stops_the_sink(lake, settings, between):
    lake.settings = {"partition_by": ("day(at)",), **settings}
    await lake.flush({"id": 1, "at": DAY}, {"id": 2, "at": DAY, **between})
    records = lake.records({"id": 3, "placed": DAY})
    with pytest.raises(Refused, match="lacks the field 'at', and has 'placed'") as error:
        await lake.write(records)
    await lake.write(list(map(Rename(**advised(error.value, "fields")), records)))
    assert values(lake) == [DAY, DAY]


@pytest.mark.parametrize("renamed", [{"m": {"time": DAY}}, {"meta": {"at": DAY}}, {"m": {}, "at": DAY}])
async def test_a_nested_rename_among_earlier_records_stops_the_sink(lake, renamed):
    lake.settings = {"partition_by": ("day(m.at)",)}
    records = lake.records({"m": {"at": DAY}}, renamed, {"m": {"at": DAY}})
    with pytest.raises(Refused, match=r"lacks the field 'm\.at'") as error:
        await lake.write(records)
    lake.settings |= advised(error.value, "optional_fields")
    await lake.write(records)
    assert values(lake) == [DAY, NULL]


@pytest.mark.parametrize("has_catalog", [True, False])
async def test_a_field_may_be_null_or_sometimes_absent(lake, has_catalog):
    lake.settings = {"partition_by": ("c",)}
    await lake.flush({"id": 1}, {"id": 2, "c": "x"})
    if not has_catalog:
        shutil.rmtree(lake.folder / ".columns")
    await lake.flush({"id": 3})
    await lake.flush({"id": 4, "c": None, "new": 1})
    await lake.flush({"id": 5, "newer": 1}, types="id=integer,c=text,newer=integer")
    assert values(lake) == [*[NULL] * 4, "x"]


async def test_the_guides_query_sees_a_deletion_in_the_folder_of_missing_values(lake):
    lake.settings = {"partition_by": ("day(at)",)}
    for row, key in (({"at": DAY}, b"gone"), ({"at": DAY}, b"kept"), (None, b"gone")):
        await lake.flush(row, key=key)
    assert values(lake) == [DAY, DAY, NULL]
    guide = (ROOT / "docs/guides/connect-objects.md").read_text()
    query = re.search(r"```sql\n(.*?)```", guide, re.DOTALL)[1]
    query = query.replace("s3://lake/raw/orders", f"{lake.folder}/t")
    assert duckdb.sql(f"select _key from ({query}) where at_day = '{DAY}'").fetchall() == [("kept",)]
