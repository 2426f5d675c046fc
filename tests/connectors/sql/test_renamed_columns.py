"""A captured table's renamed column does not silently leave outdated values under its old name."""

import json
import re
import tomllib

import pytest

from streamkeep import Producer
from streamkeep.connect import Refused

on_both = pytest.mark.parametrize("target", ["sqlite", "postgresql"], indirect=True)


def add_as_advised(target, error):
    for statement in re.findall("(?:ALTER TABLE|COMMENT ON) .*?;", str(error.value)):
        target.sql(statement)


async def capture(delivery, kind="integer", **row):
    delivery.config |= {"auto_create": True, "key": ["id"]}
    types = ",".join(["id=integer", *(f"{name}={kind}" for name in row)])
    headers = {"op": "u", "lsn": "0/1", "source": "shop/public.items", "streamkeep.types": types}
    sent = {name: value for name, value in row.items() if value is not ...}
    async with Producer(delivery.cluster.bootstrap) as producer:
        await producer.send(delivery.topic, json.dumps({"id": 1, **sent}).encode(), key=b"1", headers=headers)


@on_both
@pytest.mark.parametrize("keeps_name", [False, True])
async def test_a_rename_stops_the_sink_until_its_advice_is_followed(delivery, target, keeps_name):
    await capture(delivery, total=5)
    await delivery.run()
    await capture(delivery, total=6)
    await capture(delivery, amount=7)
    with pytest.raises(Refused, match="'total'") as error:
        await delivery.run()
    if keeps_name:
        fields = tomllib.loads(re.search("`(fields = .*?)`", str(error.value))[1])
        delivery.definition["transform"] = {"type": "rename", **fields}
    else:
        add_as_advised(target, error)
    await delivery.run()
    assert delivery.rows() == ([(1, 7)] if keeps_name else [(1, 6, 7)])


@pytest.mark.parametrize("target", ["postgresql"], indirect=True)
async def test_a_column_that_was_added_as_advised_still_notices_another_type(delivery, target):
    await capture(delivery, total=5)
    await delivery.run()
    await capture(delivery, amount=7)
    with pytest.raises(Refused) as error:
        await delivery.run()
    add_as_advised(target, error)
    await capture(delivery, "text", amount="007")
    with pytest.raises(Refused, match="'amount' is now of the type"):
        await delivery.run()


@on_both
async def test_an_added_column_stops_nothing_beside_a_large_value_that_was_not_sent(delivery):
    await capture(delivery, total=5)
    await delivery.run()
    await capture(delivery, total=..., tax=1)
    await delivery.run()
    assert delivery.rows() == [(1, 5, 1)]


@on_both
async def test_a_default_hides_no_rename_and_stops_no_new_column(delivery, target):
    target.sql("create table items (id int primary key, total int default 0, tax int, own int default 9)")
    await capture(delivery, total=5, tax=1, tip=2)
    await delivery.run()
    await capture(delivery, amount=7, tax=1, tip=2)
    with pytest.raises(Refused, match="'amount' but not 'total'"):
        await delivery.run()


@pytest.mark.parametrize("target", ["sqlite"], indirect=True)
async def test_the_advice_does_not_guess_which_of_several_columns_was_renamed(delivery, target):
    """A wrong guess would overwrite the user's own column."""
    target.sql("create table items (id int primary key, own int default 9, total int, tax int)")
    await capture(delivery, amount=7, tax=1)
    with pytest.raises(Refused, match=r"""but not 'own' or 'total'.*"amount" = "OLD_NAME" """):
        await delivery.run()


@on_both
@pytest.mark.parametrize("is_same_batch", [False, True])
async def test_a_default_hides_no_rename_of_the_last_column(delivery, target, is_same_batch):
    target.sql("create table items (id int primary key, own int default 9, total int default 0)")
    await capture(delivery, total=5)
    if not is_same_batch:
        await delivery.run()
    for name in ("amount", "net"):
        await capture(delivery, **{name: len(name)})
        with pytest.raises(Refused, match=f"'{name}' but not 'total', so") as error:
            await delivery.run()
        fields = tomllib.loads(re.search("`(fields = .*?)`", str(error.value))[1])
        delivery.definition.setdefault("transform", []).append({"type": "rename", **fields})
        await delivery.run()
        assert delivery.rows() == [(1, 9, len(name))]


@pytest.mark.parametrize("target", ["sqlite"], indirect=True)
async def test_an_added_column_stops_nothing_beside_an_own_one_that_replaces_a_dropped_field(
    delivery, target
):
    target.sql("create table items (id int primary key, own int default 9, total int default 0)")
    delivery.definition["transform"] = {"type": "drop", "fields": ["own"]}
    await capture(delivery, own=1, total=5)
    await delivery.run()
    await capture(delivery, own=1, total=5, tax=2)
    await delivery.run()
    assert delivery.rows() == [(1, 9, 5, 2)]
