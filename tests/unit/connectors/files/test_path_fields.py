"""A row is in the folder of missing values only if its value is missing, and not merely renamed."""

import re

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
    with pytest.raises(Refused, match=r"lacks the field '(m\.)?at'") as error:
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
    with pytest.raises(Refused, match="lacks the field 'at'") as error:
        await lake.write(records)
    advice = str(error.value).replace("NEW_NAME", "placed")
    await lake.write(list(map(Rename(**advised(advice, "fields")), records)))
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


async def test_a_field_that_moves_into_an_existing_object_stops_the_sink(lake):
    lake.settings = {"partition_by": ("day(at)",)}
    await lake.flush({"at": DAY, "m": {"by": "ann"}})
    with pytest.raises(Refused, match="lacks the field 'at'"):
        await lake.flush({"m": {"by": "ann", "at": DAY}})


async def test_the_advice_keeps_the_fields_that_are_optional_already(lake):
    lake.settings = {"partition_by": ("a", "b"), "optional_fields": ("a",)}
    with pytest.raises(Refused) as error:
        await lake.flush({"id": 1})
    assert advised(error.value, "optional_fields") == {"optional_fields": ["a", "b"]}


async def test_a_field_may_be_null_or_unset_in_its_schema(lake):
    lake.settings = {"partition_by": ("m.c",)}
    await lake.flush({"m": {"c": None}}, {"m": None})
    await lake.flush({"id": 5}, types="id=integer,m=struct<c: text>")
    assert values(lake) == [NULL] * 2


async def test_the_guides_query_sees_a_deletion_in_the_folder_of_missing_values(lake):
    lake.settings = {"partition_by": ("day(at)",)}
    for row, key in (({"at": DAY}, b"gone"), ({"at": DAY}, b"kept"), (None, b"gone")):
        await lake.flush(row, key=key)
    assert values(lake) == [DAY, DAY, NULL]
    guide = (ROOT / "docs/guides/connect-objects.md").read_text()
    query = re.search(r"```sql\n(.*?)```", guide, re.DOTALL)[1]
    query = query.replace("s3://lake/raw/orders", f"{lake.folder}/t")
    assert duckdb.sql(f"select _key from ({query}) where at_day = '{DAY}'").fetchall() == [("kept",)]
