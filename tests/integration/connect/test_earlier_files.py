"""A files source that has stored no columns, as after an upgrade, learns them from the files it has read."""

from contextlib import suppress
from itertools import count

import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet as pq
import pytest

from streamkeep.connect import Refused, testing
from tests.support.waiting import until

MASK = {"transform": {"type": "mask", "fields": ["ssn"]}}
WRITERS = {"csv": pyarrow.csv.write_csv, "parquet": pq.write_table}
both_formats = pytest.mark.parametrize("kind", WRITERS)


@pytest.fixture
async def definition(cluster, tmp_path):
    topic = await cluster.topic(partitions=1)
    config = {"path": str(tmp_path), "topic": topic, "settle_seconds": 0}
    return {"name": topic, "connector": "files", "config": config}


@pytest.fixture
def deliver(cluster, definition, tmp_path, kind):
    """Add a file for each list of columns, and run the connector. Without a mask, it stores no columns."""
    numbers = count()

    async def run(*layouts, masks=True, rows=1):
        for names in layouts:
            table = pa.table({each: [f"clear {each}"] for each in names.split()})
            WRITERS[kind](table[:rows], tmp_path / f"{next(numbers)}.{kind}")
        await testing.run_once(cluster.bootstrap, definition | (MASK if masks else {}))
        return await cluster.records(definition["name"])

    return run


@both_formats
async def test_the_kinds_of_files_that_were_read_before_continue(deliver):
    await deliver("id name ssn", "id name phone", masks=False)
    assert len(await deliver("id name ssn", "id name phone")) == 4


@both_formats
async def test_a_rename_in_the_next_file_is_refused_in_every_run(deliver):
    await deliver("id name ssn", masks=False)
    for _ in range(2):
        with pytest.raises(Refused, match="'tax'"):
            await deliver("id name tax")


@both_formats
async def test_a_file_without_rows_does_not_make_its_columns_known(deliver):
    await deliver("id name ssn", masks=False)
    await deliver("id name tax", masks=False, rows=0)
    with pytest.raises(Refused, match="'tax'"):
        await deliver("id name tax")


@both_formats
async def test_an_unread_file_under_an_old_name_does_not_make_its_columns_known(deliver, tmp_path, kind):
    await deliver("id name ssn", "id name ssn", masks=False)
    WRITERS[kind](pa.table({"id": [1], "name": ["a"], "tax": ["b"]}), tmp_path / f"1.{kind}")
    with pytest.raises(Refused, match="'tax'"):
        await deliver()


@pytest.mark.parametrize("kind", ["csv"])
async def test_the_header_of_a_file_that_was_removed_since_the_last_run_is_known(deliver, tmp_path):
    await deliver("id name ssn", masks=False)
    (tmp_path / "0.csv").unlink()
    with pytest.raises(Refused, match="'tax'"):
        await deliver("id name tax")


@both_formats
@pytest.mark.parametrize("fate", ["kept", "removed", "replaced"])
async def test_an_earlier_file_whose_columns_are_unknown_is_reported(deliver, tmp_path, caplog, kind, fate):
    await deliver("id name ssn", masks=False)
    if fate == "removed":
        (tmp_path / f"0.{kind}").unlink()
    elif fate == "replaced":
        WRITERS[kind](pa.table({"other": [1]}), tmp_path / f"0.{kind}")
    with suppress(Refused):  # A replacement lacks the masked column, and has a new one.
        await deliver("employee grade site floor ssn")
    is_reported = f"the columns of ['0.{kind}'] are unknown" in caplog.text
    assert is_reported == (kind == "parquet" and fate != "kept")


@both_formats
async def test_a_field_of_an_earlier_file_is_not_reported_as_lacking(deliver, caplog):
    await deliver("id name ssn", masks=False)
    assert len(await deliver("id name")) == 2
    assert "do not have" not in caplog.text


@both_formats
async def test_files_that_are_mounted_after_the_start_are_known(
    deliver, cluster, definition, tmp_path, *, tmp_path_factory, kind
):
    await deliver("id name ssn", masks=False)
    volume = tmp_path_factory.mktemp("volume")
    (tmp_path / f"0.{kind}").rename(volume / f"0.{kind}")
    WRITERS[kind](pa.table({"id": [1], "name": ["a"], "tax": ["b"]}), volume / f"1.{kind}")
    async with testing.running(cluster.bootstrap, definition | MASK) as run:
        await until(lambda: any(each.details.get("files") == 0 for each in run.statuses))
        volume.rename(tmp_path)
        await run.wait_for("refused")
    assert len(await cluster.records(definition["name"])) == 1
