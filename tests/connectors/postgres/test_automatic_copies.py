"""By default, a migration that changes a table's rows starts one copy, which holds up no other migration."""

import asyncio
import json
import os
import subprocess
import sys

import pytest

from streamkeep.connect import Unavailable
from streamkeep.testing import Cluster
from tests.connectors.postgres.capture import ITEMS, eventually, fill
from tests.connectors.postgres.test_migrations import notices
from tests.support.release import LAST_RELEASE, unpack

FLAG = "alter table items add flag bool default true"


@pytest.fixture(scope="module")
def streamkeep_cluster():
    with Cluster(processes=True) as cluster:
        yield cluster


def copies(capture):
    """The `copy` headers of the topic, in order, each without its position."""
    names = dict.fromkeys(dict(each.headers).get("copy") for each in capture.records())
    return [each.decode().partition(" ")[2] for each in names if each]


async def test_several_migrations_in_a_row_cause_one_copy_that_names_them(capture):
    await capture.run(fill(1, 2))
    await capture.run(FLAG, "alter table items rename name to title", "alter table items add note text")
    await capture.run()
    assert (capture.history(), capture.differences(), await notices(capture)) == ("r1 r2 r1 r2", set(), {})
    assert copies(capture) == ["", "column name was renamed to title; column flag was added with values"]


@pytest.mark.parametrize("removal", ["drop name", "rename name to title"])
async def test_a_new_column_with_an_earlier_name_erases_that_names_values(capture, removal):
    await capture.run(fill(1, 1))
    await capture.run(f"alter table items {removal}")
    await capture.run("alter table items add name text")
    assert capture.values()[-1]["name"] is None


async def test_a_connector_that_declined_the_first_copy_only_posts_a_notice(capture, db):
    capture.config["initial_snapshot"] = False
    await capture.run(fill(1, 2))
    await capture.run(FLAG)
    assert (capture.history(), list(await notices(capture))) == ("", ["public.items"])


async def test_a_copy_gives_way_to_the_next_migration_and_resumes_under_its_name(capture, db):
    await capture.run(fill(1, 100))
    db.sql(FLAG)
    migrations = []

    async def migrate_once(batch):
        if batch.records and not migrations:
            statement = "alter table items add note text"
            migrations.append(asyncio.create_task(asyncio.to_thread(db.sql, statement)))
            await eventually(lambda: db.sql("select 1 from pg_locks where not granted"))
        return True

    with pytest.raises(Unavailable, match="gives way"):
        await capture.run_watched(migrate_once)
    await migrations[0]
    await capture.run()
    assert [each["id"] for each in capture.values()] == [*range(1, 101)] * 2
    assert copies(capture) == ["", "column flag was added with values"]


@pytest.mark.parametrize("is_partitioned", [False, True])
async def test_an_interrupted_second_copy_hides_no_change_and_repeats_no_row(capture, db, is_partitioned):
    if is_partitioned:
        partition = "create table all_items partition of items for values from (0) to (100)"
        db.sql("drop table items", f"{ITEMS} partition by range (id)", partition)
    await capture.run(fill(1, 20))
    db.sql(FLAG)
    await capture.run_one_batch(b"r")
    await capture.run(
        fill(21, 21), "update items set name = '' where id = 18", "delete from items where id = 19"
    )
    assert capture.history().split()[20 + 16 :] == ["c21", "u18", "d19", "r17", "r20"]
    assert (len(copies(capture)), capture.differences()) == (2, set())


async def test_each_partition_has_all_its_rows_from_its_first_copied_row_on(capture, db):
    """A file sink's advice replaces the partition's earlier files with these records."""
    capture.definition["new_topics"] = {"partitions": 12}
    await capture.run(fill(1, 100))
    db.sql(FLAG)
    await capture.run_one_batch(b"r")
    await capture.run(fill(101, 140))
    begun, keys = set(), []
    for record in capture.records():
        if b"flag" in dict(record.headers).get("copy", b""):
            begun.add(record.partition)
        if record.partition in begun:
            keys.append(int(record.key))
    assert sorted(keys) == list(range(1, 141))


async def test_a_notice_of_the_last_release_starts_no_copy(capture, db, tmp_path):
    source = unpack(LAST_RELEASE, tmp_path, "client", "common", "protos")
    program = (
        "import asyncio, json, sys; from streamkeep.connect import testing; "
        f"assert testing.__file__.startswith({str(source)!r}); "
        "asyncio.run(testing.run_once(sys.argv[1], json.loads(sys.argv[2])))"
    )
    command = [sys.executable, "-c", program, capture.cluster.bootstrap, json.dumps(capture.definition)]
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(map(str, source.iterdir()))}
    for statement in (fill(1, 1), FLAG):
        db.sql(statement)
        await asyncio.to_thread(subprocess.run, command, env=environment, check=True)
    await capture.run()
    assert (capture.history(), list(await notices(capture))) == ("r1", ["public.items"])
    await capture.run("alter table items drop name")
    assert (capture.history(), capture.differences(), await notices(capture)) == ("r1 r1", set(), {})
