"""The headers of results: those that a step sets, and the column types that a new value must not inherit."""

from dataclasses import dataclass
from decimal import Decimal

import msgspec
import pytest

from streamkeep.streams import App

TYPES = ("streamkeep.types", b"n=integer")
TRACE = ("trace", b"1")


async def same_later(value):
    return value


def first(left, _right):
    return left


NEW_VALUES = {
    "map": lambda app, rows: rows.changes().map(dict),
    "flat_map": lambda app, rows: rows.changes().flat_map(lambda value: [value]),
    "map_async": lambda app, rows: rows.changes().map_async(same_later),
    "map_batches": lambda app, rows: rows.changes().map_batches(list),
    "records": lambda app, rows: rows.changes().records(),
    "table map": lambda app, rows: rows.map(dict),
    "table join": lambda app, rows: rows.left_join(app.table("other", key=str, value=dict), first),
    "foreign key": lambda app, rows: rows.left_join(app.table("other", key=str, value=dict), first, on=str),
    "lookup": lambda app, rows: rows.changes().left_join(app.table("other", key=str, value=dict), first),
    "global lookup": lambda app, rows: rows.changes().left_join(
        app.table("other", key=str, value=dict, everywhere=True), first, latest=True
    ),
    "stream join": lambda app, rows: rows.changes().outer_join(
        app.stream("other", key=str, value=dict), first, within="1s", grace="0s"
    ),
}
SAME_VALUES = {
    "copy": lambda app, rows: rows,
    "table filter": lambda app, rows: rows.filter(bool),
    "peek": lambda app, rows: rows.changes().peek(bool).filter(bool),
    "branch": lambda app, rows: rows.changes().branch(bool)[0],
    "repartition": lambda app, rows: rows.changes().key_by(str).in_order(),
}


@pytest.mark.parametrize("step", NEW_VALUES | SAME_VALUES)
def test_only_an_unchanged_value_keeps_the_column_types_of_its_input(step):
    app = App("a")
    (NEW_VALUES | SAME_VALUES)[step](app, app.table("in", key=str, value=dict)).to("out")
    with app.test() as test:
        test.send("in", {"n": 1}, key="k", headers=[TYPES, TRACE])
        test.end()
        (result,) = test.records("out")
    assert result.headers == ((TRACE,) if step in NEW_VALUES else (TYPES, TRACE))


def test_a_step_sets_the_headers_of_rows_and_deletions():
    app = App("a")
    rows = app.table("in", key=str, value=dict).map(dict)
    marked = rows.with_headers(lambda row: [*row.headers, TYPES] if row.value else {"deleted": row.key})
    marked.to("out")
    with app.test() as test:
        test.send("in", {"n": 1}, key="k", headers=[TRACE])
        assert marked.get("k") == {"n": 1}
        test.send("in", None, key="k")
        assert [each.headers for each in test.records("out")] == [(TRACE, TYPES), (("deleted", b"k"),)]


@pytest.mark.parametrize("update", [None, {}, {"n": 2}], ids=["deletion", "raises", "invalid header"])
def test_an_update_whose_headers_fail_leaves_no_outdated_row_downstream(update):
    app = App("a", errors="dead")
    app.table("in", key=str, value=dict).with_headers(lambda row: {"n": row.value["n"]}).to("out")
    with app.test() as test:
        test.send("in", {"n": "1"}, key="k")
        test.send("in", update, key="k", headers=[TRACE])
        results = [(each.value, each.headers) for each in test.records("out")]
        assert results == [({"n": "1"}, (("n", b"1"),)), (None, ())]
        assert len(test.records("dead")) == 1


def test_invalid_headers_fail_only_their_record():
    app = App("a", errors="dead")
    app.stream("in", value=str).with_headers(lambda record: {"n": {"good": "1", "bad": 1}[record.value]}).to(
        "out"
    )
    with app.test() as test:
        for value in ("bad", "good", "unknown"):
            test.send("in", value)
        assert (test.read("out"), test.read("dead")) == ([(None, "good")], [(None, "bad"), (None, "unknown")])


PRICES = ("streamkeep.types", b"net=decimal(10,2),gross=decimal(10,2)")
NET = ("streamkeep.types", b"net=decimal(10,2)")
HINTS = "streamkeep.type-hints"


def headers_of_sale(app):
    with app.test() as test:
        test.send("in", b'{"net": "9.50", "gross": "11.00"}', key="k", headers=[TRACE, PRICES])
        test.end()
        return test.records("out")[0].headers


@pytest.mark.parametrize("step", sorted(NEW_VALUES.keys() - {"records", "foreign key"}))
def test_an_unchanged_field_keeps_a_type_that_json_does_not_show(step):
    app = App("a")
    NEW_VALUES[step](app, app.table("in", key=str, value=dict)).to("out")
    assert headers_of_sale(app) == (TRACE, (HINTS, PRICES[1]))


@dataclass
class Sale:
    net: str
    gross: str


Inheriting = msgspec.defstruct("Inheriting", ["gross"], bases=(msgspec.defstruct("Base", ["net"]),))
CHANGES = {
    "inherited": lambda sales: sales.map(lambda it: Inheriting(it["net"], "0")),
    "parsed": lambda sales: sales.map(lambda it: {"net": Decimal(it["net"])}),
    "replaced": lambda sales: sales.map(lambda it: it | {"gross": "11.005"}),
    "in place": lambda sales: sales.map(lambda it: it.update(gross="free") or it),
    "dropped": lambda sales: sales.map(lambda it: {"net": it["net"]}),
    "dataclass": lambda sales: sales.map(lambda it: Sale(it["net"], "0")),
    "through records": lambda sales: (
        sales.records().filter(bool).map(lambda it: it.value | {"gross": it.key})
    ),
    "new header": lambda sales: (
        sales.map(lambda it: it | {"gross": "0"}).with_headers(lambda _: [TRACE, NET]).map(dict)
    ),
}


@pytest.mark.parametrize("change", CHANGES)
def test_only_a_changed_field_loses_its_type(change):
    app = App("a")
    CHANGES[change](app.stream("in", key=str, value=dict)).to("out")
    assert headers_of_sale(app) == (TRACE, (HINTS, NET[1]))
