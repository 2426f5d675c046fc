"""`char(n)` is written without its padding, except by a connector that has already written it with."""

from unittest import mock

import pytest

from streamkeep.connect.connectors.postgres import source
from streamkeep.connect.connectors.postgres.setup import installation
from tests.connectors.postgres.capture import SLOT

CODES = (
    "create domain code as char(4)",
    "drop table items",
    "create table items (id char(4) primary key, own code, many code[], plain varchar(4))",
    """insert into items values ('a', ' b', '{c,NULL,"",NULL}', 'd '), (E'e\\t', '', null, null)""",
)


async def run_as_0_8_0(capture, *statements):
    """Write the padding, and an offset that does not mention it."""
    offset_type = installation.Offset

    def pad(connector, _stored):
        connector._server.keeps_padding = True

    with (
        mock.patch.object(installation, "Offset", lambda *fields, **_: offset_type(*fields)),
        mock.patch.object(source.Postgres, "_read_values_as_at", pad),
    ):
        await capture.run(*statements)


async def test_char_loses_its_padding_in_keys_values_arrays_and_domains(capture):
    await capture.run(*CODES)
    await capture.run("update items set plain = plain where id = 'a'", "delete from items where id = 'a'")
    assert capture.history() == "ra re\t ua da"
    row = {"id": "a", "own": " b", "many": ["c", None, "", None], "plain": "d "}
    assert capture.values() == [row, {"id": "e\t", "own": "", "many": None, "plain": None}, row, None]


@pytest.mark.parametrize("kind", ["char(4)", "code"])
async def test_a_running_connector_keeps_its_keys_across_restarts_and_new_copies(capture, kind):
    create = f"create table items (id {kind} primary key, n int)"
    await run_as_0_8_0(capture, *CODES[:2], create, "insert into items values ('a', 1)")
    await capture.run("update items set n = 2")
    capture.config |= {"on_stale_copy": "snapshot", "on_lost_slot": "snapshot"}
    await capture.run("alter table items alter n type numeric")
    await capture.run(f"select pg_drop_replication_slot(slot_name) from ({SLOT}) slots")
    await capture.run("delete from items")
    assert [each.key for each in capture.records()] == [b"a   "] * 5


async def test_a_connector_that_has_written_no_char_writes_new_columns_without_padding(capture):
    await run_as_0_8_0(capture)
    await capture.run("alter table items add code char(4)", "insert into items values (1, 'tea', 'a')")
    await capture.run("update items set name = 'jam'")
    assert [each["code"] for each in capture.values()] == ["a", "a"]
