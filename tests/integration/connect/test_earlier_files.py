"""A files source that has stored no columns, as after an upgrade, learns them from the files it has read."""

from itertools import count

import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet as pq
import pytest

from streamkeep.connect import Refused, testing

WRITERS = {"csv": pyarrow.csv.write_csv, "parquet": pq.write_table}
both_formats = pytest.mark.parametrize("kind", WRITERS)


@pytest.fixture
async def deliver(cluster, tmp_path, kind):
    """Add a file for each list of columns, and run the connector. Without a mask, it stores no columns."""
    topic, numbers = await cluster.topic(partitions=1), count()

    async def run(*layouts, masks=True, rows=1):
        for names in layouts:
            table = pa.table({each: [f"clear {each}"] for each in names.split()})
            WRITERS[kind](table[:rows], tmp_path / f"{next(numbers)}.{kind}")
        config = {"path": str(tmp_path), "topic": topic, "settle_seconds": 0}
        mask = {"transform": {"type": "mask", "fields": ["ssn"]}} if masks else {}
        await testing.run_once(
            cluster.bootstrap, {"name": topic, "connector": "files", "config": config} | mask
        )
        return await cluster.records(topic)

    return run


@both_formats
async def test_similar_kinds_of_files_continue_with_a_notice(deliver, caplog):
    await deliver("id name ssn", "id name phone", masks=False)
    assert len(await deliver("id name ssn", "id name phone")) == 4
    assert "['phone']" in caplog.text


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
