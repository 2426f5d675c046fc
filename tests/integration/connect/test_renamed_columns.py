"""A renamed masked column stops a connector of files or JSON Schema records, and other changes do not."""

import asyncio
import json
from itertools import count

import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet as pq
import pytest

from streamkeep import Producer
from streamkeep.connect import Refused, testing
from tests.integration.connect.test_schemas import json_rows, registry
from tests.support import sales

__all__ = ["registry"]


@pytest.fixture(params=["csv", "parquet", "schema"])
async def deliver(request, cluster, registry, tmp_path):
    """Add a row for each list of columns, run a connector that masks `ssn`, and return all its output."""
    kind, topic, numbers = request.param, await cluster.topic(partitions=1), count()

    async def add(row):
        if write := {"csv": pyarrow.csv.write_csv, "parquet": pq.write_table}.get(kind):
            write(pa.Table.from_pylist([row]), tmp_path / f"{next(numbers)}.{kind}")
            return
        schema = json.dumps({"type": "object", "properties": {each: {"type": "string"} for each in row}})
        value = await asyncio.to_thread(sales.encoded, registry, schema, json.dumps(row), "JSON")
        async with Producer(cluster.bootstrap) as producer:
            await producer.send(topic, value)

    async def run(*layouts, **mask):
        for names in layouts:
            await add({each: f"clear {each}" for each in names.split()})
        config = {"path": str(tmp_path)}
        source = {"connector": "files", "config": config | {"topic": topic, "settle_seconds": 0}}
        sink = {
            "connector": "files-sink",
            "topics": [topic],
            "config": config | {"schema_registry": registry.url},
        }
        common = {"name": topic, "transform": {"type": "mask", "fields": ["ssn"]} | mask}
        await testing.run_once(cluster.bootstrap, common | (sink if kind == "schema" else source))
        return json_rows(tmp_path) if kind == "schema" else [it.value for it in await cluster.records(topic)]

    return run


@pytest.mark.parametrize(
    ("before", "after", "new"),
    [
        (["id name ssn"], "ID Name SSN", "SSN"),
        (["id ssn name"], "id name customer_ssn", "customer_ssn"),
        (["id name ssn"], "code id name", "code"),
        (["id ssn name"], "id note tax name", "tax"),
        (["id name ssn", "ssn year wage employer"], "id name tax", "tax"),
        (["id name ssn city zip phone"], "id name SSN", "SSN"),
        (["id first last ssn"], "CUSTNO FNAME LNAME S_S_N ZIP", "S_S_N"),
        (["year wage tax", "id name ssn"], "id name tax", "tax"),
    ],
    ids=[
        "case",
        "moved",
        "sorted",
        "beside a new column",
        "after another kind",
        "narrower",
        "all renamed",
        "to another kind's name",
    ],
)
async def test_a_renamed_column_is_never_published(deliver, before, after, new):
    await deliver(*before)
    with pytest.raises(Refused, match=f"'{new}'"):
        await deliver(after, unrelated=["note"])
    rows = await deliver(fields=["ssn", new], unrelated=after.split())
    assert len(rows) == len(before) + 1
    assert str(rows).count(f"clear {new}") == sum(new in each.split() for each in before)


@pytest.mark.parametrize(
    "layouts",
    [
        ["order total day", "id name ssn", "order total"],
        ["id name ssn", "ssn name id", "id name", "id name ssn note"],
        ["id name note ssn", "id name ssn", "id name note"],
        ["id name phone", "id name ssn", "id name phone"],
    ],
    ids=["other kinds", "moved, absent and added", "optional columns", "an earlier layout"],
)
async def test_other_changes_stop_nothing(deliver, layouts):
    await deliver(*layouts[:-1])
    rows = await deliver(layouts[-1])
    assert len(rows) == len(layouts) and "clear ssn" not in str(rows)


async def test_another_hidden_column_does_not_conceal_a_respelled_one(deliver):
    await deliver("id ssn name city", fields=["ssn", "email"])
    with pytest.raises(Refused, match="'SSN'"):
        await deliver("id email name city SSN", fields=["ssn", "email"])


@pytest.mark.parametrize(
    "other_kinds", [[], ["year wage employer note"]], ids=["alone", "after another kind"]
)
async def test_a_new_column_in_another_place_is_not_published(deliver, other_kinds):
    with pytest.raises(Refused, match="'tax'"):
        await deliver(*other_kinds, "id ssn name", "id name tax")
