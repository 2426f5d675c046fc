"""A renamed hidden column stops a connector whose input declares its columns. Every check is a restart."""

from unittest.mock import AsyncMock

import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet as pq
import pytest

from streamkeep.connect import Record, Refused
from streamkeep.connect.settings.transforms import Mask
from streamkeep.connect.tasks import field_watch


@pytest.fixture
def deliver(inbox, monkeypatch, kind):
    stored = {}
    store = AsyncMock(read=AsyncMock(return_value=stored), write=AsyncMock(side_effect=stored.update))
    monkeypatch.setattr(field_watch, "columns_store", lambda _: store)

    async def check(row, fields=("ssn",), unrelated=()):
        source = inbox.source()
        if write := {"csv": pyarrow.csv.write_csv, "parquet": pq.write_table}.get(kind):
            write(pa.Table.from_pylist([row]), inbox.folder / f"{len(inbox.records)}.{kind}")
            await inbox.read(source)
            layouts = source.columns_of(records := inbox.records[-1:])
        else:
            types = ",".join(f"{it}={'text' if isinstance(row[it], str) else 'integer'}" for it in row)
            table = [("lsn", b"0/1"), ("source", b"shop/people")] if kind == "table" else []
            records = [Record("t", b"{}", headers=[*table, ("streamkeep.types", types.encode())])]
            layouts = field_watch.published_columns(records, have_schemas=not table)
        mask = Mask(frozenset(fields), unrelated=frozenset(unrelated))
        await field_watch.FieldWatch([mask], source.context, source.initial_topics).check(records, layouts)

    return check


@pytest.mark.parametrize("kind", ["csv", "parquet", "schema", "table"])
@pytest.mark.parametrize("value", ["x", "", 5])
@pytest.mark.parametrize("answer", [{"fields": ["ssn", "tax"]}, {"unrelated": ["tax"]}])
async def test_a_rename_is_refused_until_the_transform_lists_the_new_name(deliver, value, answer):
    await deliver({"id": 1, "ssn": "x"})
    for _ in range(2):
        with pytest.raises(Refused, match=r"'ssn'.*'tax'"):
            await deliver({"id": 2, "tax": value})
    await deliver({"id": 2, "tax": value}, **answer)


@pytest.mark.parametrize("kind", ["csv", "parquet", "schema"])
async def test_an_absent_column_stops_nothing_and_is_not_forgotten(deliver):
    await deliver({"id": 1, "ssn": "x"})
    await deliver({"id": 2})
    with pytest.raises(Refused, match="'tax'"):
        await deliver({"id": 3, "tax": "x"})


@pytest.mark.parametrize("kind", ["csv", "parquet", "schema", "table"])
@pytest.mark.parametrize("name", ["User", "user.ssn"])
async def test_a_name_in_another_case_or_a_path_is_refused_rather_than_hide_nothing(deliver, name):
    row = {"id": 1, "user": "x"}
    with pytest.raises(Refused, match=f"'{name}'.*'user'"):
        await deliver(row, fields=[name], unrelated=["*"])
    await deliver(row, fields=[name, "user"])
    await deliver(row, fields=[name], unrelated=["user"])


@pytest.mark.parametrize("kind", ["csv", "schema"])
async def test_a_field_may_have_a_dot_in_its_name(deliver):
    await deliver({"host": "a", "host.ip": "x"}, fields=["host.ip", "user.host"])
    await deliver({"host": "a", "port": 1}, fields=["host.ip"], unrelated=["port"])


@pytest.mark.parametrize("kind", ["csv", "schema"])
@pytest.mark.parametrize("field", ["cardNumber", "Card Number", "card-number"])
async def test_a_name_whose_words_are_joined_otherwise_is_refused(deliver, field):
    with pytest.raises(Refused, match=f"'card_number'.*'{field}'"):
        await deliver({field: "x"}, fields=["card_number"])
    await deliver({field: "x"}, fields=["card_number", field])


@pytest.mark.parametrize("kind", ["csv", "schema"])
async def test_an_absent_field_may_resemble_a_public_one(deliver):
    await deliver({"id": 1, "phone": "x", "line_1_1": "x"}, fields=["_id", "id_", "phone_2", "line_11"])
