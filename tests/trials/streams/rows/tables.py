"""Draws the trial's tables, their changes, and each result as both a Streams program and a query."""

from collections.abc import Callable
from datetime import date
from decimal import Decimal
from typing import Any, NamedTuple
from uuid import UUID

from msgspec import Struct

from streamkeep.streams import count, count_distinct, least, most, total


class Column(NamedTuple):
    sql_type: str
    python_type: type
    values: list


TEXTS = [
    "DE",
    "de",
    "",
    " ",
    "null",
    "42",
    "Zoë",
    "日本",
    '"quoted"',
    '{"label":null}',
    "2013-01-01",
    "a'b\\",
]
COLUMNS = {
    "label": Column("text", str, TEXTS),
    "number": Column("bigint", int, [-(2**63), -10, -1, 0, 2, 9, 10, 100, 2**53 + 1]),
    "day": Column("date", date, [date(1969, 12, 31), *(date(2013, it, it) for it in range(1, 12))]),
    "token": Column("uuid", UUID, [UUID(int=it * 0x1357_9BDF << 96) for it in range(12)]),
}
PRICES = [None, *map(Decimal, ["-5.00", "0.00", "0.10", "9.99", "25.50", "100.00", "12345678901234567.89"])]
QUANTITIES = [None, -1, 0, 1, 2, 10]
SHAPES = [("label",), ("number",), ("day",), ("token",), ("day", "label")]
"""The columns of a key or a group."""


class Row(Struct):
    label: str | None
    number: int | None
    day: date | None
    token: UUID | None
    price: Decimal | None
    quantity: int | None


class DayAndLabel(Struct, frozen=True):
    id_day: date
    id_label: str


class Result(NamedTuple):
    """`key_type` is what a View takes, and `build` makes the result's table from the source's."""

    name: str
    key: tuple[str, ...]
    key_type: Any
    query: str
    build: Callable
    joined: tuple[str, ...] = ()
    """The other tables that `build` takes."""


class Table(NamedTuple):
    name: str
    shape: tuple[str, ...]

    @property
    def key(self):
        return tuple(f"id_{each}" for each in self.shape)

    @property
    def key_type(self):
        return DayAndLabel if len(self.shape) > 1 else COLUMNS[self.shape[0]].python_type

    @property
    def definition(self):
        columns = [f"id_{it} {COLUMNS[it].sql_type}" for it in self.shape]
        columns += [f"{name} {each.sql_type}" for name, each in COLUMNS.items()]
        columns += ["price numeric(20, 2)", "quantity int", f"primary key ({', '.join(self.key)})"]
        return f"create table {self.name} ({', '.join(columns)})"

    def change(self, rng):
        """Return a statement and its parameters."""
        key = [rng.choice(COLUMNS[each].values) for each in self.shape]
        names, chance = ", ".join(self.key), rng.random()
        if chance < 0.25:
            return f"delete from {self.name} where ({names}) = ({', '.join(['%s'] * len(key))})", key
        if chance < 0.27:
            return f"delete from {self.name} where {rng.choice(list(COLUMNS))} is null", []
        # A few values of each column, so that groups have several rows.
        values = [
            rng.choice([None, *rng.sample(each.values, 1), *each.values[:2]]) for each in COLUMNS.values()
        ]
        values += [rng.choice(PRICES), rng.choice(QUANTITIES)]
        changes = ", ".join(f"{each} = excluded.{each}" for each in Row.__struct_fields__)
        marks = ", ".join(["%s"] * len(key + values))
        upsert = f"insert into {self.name} values ({marks}) on conflict ({names}) do update set {changes}"
        return upsert, key + values


def draw(rng):
    """Return the results of each table. Every shape is the key of one table, and the group of another."""
    tables = [Table("by_" + "_".join(each), each) for each in SHAPES]
    totals, rankings = rng.sample(SHAPES, len(SHAPES)), rng.sample(SHAPES, len(SHAPES))
    joined = rng.sample(tables, len(tables))
    return {
        table: [_copy(table), _totals(table, group), _ranking(table, ranked, rng), _joined(table, other)]
        for table, group, ranked, other in zip(tables, totals, rankings, joined, strict=True)
    }


def read_back(table):
    """Return the join of a table with its copy, which is read from the topic of `to_rows`."""

    def build(copy, rows):
        return copy.join(rows, lambda left, right: {"price": left.price, "quantity": right.quantity})

    query = f"select {', '.join(table.key)}, price, quantity from {table.name}"
    return Result(f"{table.name}_again", table.key, table.key_type, query, build)


def _joined(table, other):
    def foreign_key(row):
        parts = [getattr(row, each) for each in other.shape]
        return None if None in parts else DayAndLabel(*parts) if len(parts) > 1 else parts[0]

    def build(rows, others):
        return rows.join(
            others, lambda left, right: {"price": left.price, "quantity": right.quantity}, on=foreign_key
        )

    query = f"""
        select {", ".join(f"one.{each}" for each in table.key)}, one.price, other.quantity
        from {table.name} one join {other.name} other
        on {" and ".join(f"one.{each} = other.id_{each}" for each in other.shape)}"""
    return Result(f"{table.name}_joined", table.key, table.key_type, query, build, (other.name,))


def _copy(table):
    return Result(f"{table.name}_copy", table.key, table.key_type, f"table {table.name}", lambda rows: rows)


def _types(group):
    return [COLUMNS[each].python_type | None for each in group]


def _grouped(rows, group):
    if len(group) == 1:
        kind = COLUMNS[group[0]].python_type
        return rows.group_by(lambda row: getattr(row, group[0]), key=kind)
    return rows.group_by(lambda row: tuple(getattr(row, each) for each in group), key=tuple[*_types(group)])


def _totals(table, group):
    def build(rows):
        return _grouped(rows, group).agg(
            orders=count(),
            buyers=count_distinct(lambda row: row.token),
            revenue=total(lambda row: row.price),
            cheapest=least(lambda row: row.price),
            latest=most(lambda row: row.day),
        )

    names = ", ".join(group)
    query = f"""
        select {names}, count(*) orders, count(distinct token) buyers, sum(price) revenue,
            min(price) cheapest, max(day) latest
        from {table.name} group by {names}"""
    key_type = tuple[*_types(group)] if len(group) > 1 else _types(group)[0]
    return Result(f"{table.name}_totals", group, key_type, query, build)


def _ranking(table, group, rng):
    length, by, ascending = rng.randint(1, 3), rng.choice(["price", "quantity"]), rng.random() < 0.5

    def build(rows):
        return _grouped(rows, group).top(length, by=lambda row: getattr(row, by), ascending=ascending)

    order = f"{by} {'asc' if ascending else 'desc'}, {', '.join(table.key)}"
    query = f"""
        select * from (
            select {", ".join(Row.__struct_fields__)},
                row_number() over (partition by {", ".join(group)} order by {order}) rank
            from {table.name}
        ) ranked where rank <= {length}"""
    return Result(f"{table.name}_ranking", (*group, "rank"), tuple[*_types(group), int], query, build)
