"""Two topics share a table only on purpose."""

from contextlib import closing

import pytest

from streamkeep.connect import Context, Partition, Range, Record, Refused
from streamkeep.connect.connectors.sql.settings import Settings
from streamkeep.connect.connectors.sql.sink import Sql
from streamkeep.connect.connectors.sql.writer import Writer


def options(tmp_path, table):
    return {"url": f"sqlite:///{tmp_path}/sink.db", "table": table, "auto_create": True, "key": ["id"]}


def writer_of(tmp_path, table):
    return closing(Writer(Settings(**options(tmp_path, table)), Context(name="sink", id="0", client=None)))


def write(writer, topic):
    partition = Partition(topic, 0, topic)
    start = writer.stored_offset(partition)
    writer.write(Range(partition, start, start + 1), [Record(topic, b'{"id": 1}', b"1")])


@pytest.mark.parametrize(
    ("table", "first", "second"),
    [("{table}", "eu.users", "us.users"), ("{topic}", "a-b", "a.b"), ("x_{topic}", "Users", "users")],
)
async def test_topics_that_a_placeholder_gives_one_table_are_refused_by_name(tmp_path, table, first, second):
    named = f"{first} and {second}"
    with writer_of(tmp_path, table) as writer:
        with pytest.raises(Refused, match=named):
            writer.check([first, second])
        write(writer, first)
        with pytest.raises(Refused, match=named):
            write(writer, second)
    sink = Sql(**options(tmp_path, table))
    sink.context = Context(name="sink", id="0", client=None, topics=(first, second))
    await sink.open()
    with pytest.raises(Refused, match=named):
        await sink.stored_offset(Partition(second, 0, second))
    await sink.close()


def test_a_fixed_table_takes_any_topics_and_an_existing_merge_goes_on_with_a_warning(tmp_path, caplog):
    with writer_of(tmp_path, "users") as writer:
        write(writer, "eu.users")
        write(writer, "us.users")
    assert not caplog.text
    with writer_of(tmp_path, "{table}") as writer:
        writer.check(["eu.users", "us.users"])
    assert "eu.users and us.users" in caplog.text
