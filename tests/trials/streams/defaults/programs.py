"""Draws a seed's program, as the text of a Python module and as a query.

A program says what to compute, and declares the types of keys that are not text. It has no option.
"""

import random
from typing import NamedTuple

from tests.trials.streams.defaults.inputs import FIELDS, SALE
from tests.trials.streams.rows.tables import COLUMNS

PREAMBLE = """\
from datetime import date
from uuid import UUID
from streamkeep.streams import *

app = App("{name}-app")
"""
GROUPS = {name: each.python_type.__name__ for name, each in COLUMNS.items()}
ORDERED = ("price", "wait", "due", "day", "quantity", "label")
AGGREGATES = {
    "count": ("count({})", tuple(FIELDS)),
    "count_distinct": ("count(distinct {})", ("label", "token", "price", "wait", "number")),
    "total": ("sum({})", ("price", "quantity", "wait")),
    "mean": ("avg({})::real", ("price", "quantity")),
    "least": ("min({})", ORDERED),
    "most": ("max({})", ORDERED),
}
"""For each function, its SQL and the columns that it may take."""

# The only reasons for which a program may be refused, as patterns that the error must match.
PUBLISHED_ONCE = r"grace|allowed_lateness|finish"
RECOUNTED = r"more than once|twice|grace|allowed_lateness"
NOT_COMPACTED = r"not compacted"
WINDOWS_ERASED = r"erase"
MISPLACED = r"partitioner"


class Program(NamedTuple):
    name: str
    """That of its output topic, and of the table to which the SQL sink writes."""
    kind: str
    text: str
    used: tuple[str, ...]
    query: str
    key: tuple[str, ...]
    form: str
    """"rows" from `to_rows`, "keyed" from a table's `to`, or "events" from a stream's."""
    grounds: tuple[str, ...]
    existing_output: dict | None
    """The settings of the output topic, if the user has created it beforehand."""


class Relation(NamedTuple):
    """A stream or a table of dicts: a Python expression, and a query with the same columns."""

    python: str
    query: str
    columns: tuple[str, ...]


def draw(seed, inputs):
    return _Drawing(random.Random(f"program {seed}"), inputs).program()


class _Drawing:
    def __init__(self, rng, inputs):
        self._rng, self._inputs = rng, inputs
        self._lines, self._used, self._grounds = [], [], []
        self._existing_output = None

    def program(self):
        kinds = {self._windows: 6, self._rollup: 2, self._stream_totals: 3, self._joined_events: 3}
        kinds |= {self._joined_totals: 1, self._published_once: 1, self._sessions: 0.3}
        if not self._inputs.is_live:
            kinds |= {self._table_totals: 5, self._ranking: 3, self._ranked_totals: 1, self._joined_rows: 1}
        (kind,) = self._rng.choices(list(kinds), list(kinds.values()))
        query, key, form = kind()
        return Program(
            self._inputs.name,
            kind.__name__.strip("_").replace("_", " "),
            PREAMBLE.format(name=self._inputs.name) + "\n".join(self._lines) + "\n",
            tuple(self._used),
            query,
            tuple(key),
            form,
            tuple(self._grounds),
            self._existing_output,
        )

    # --- Programs. Each returns its query, the columns of its key, and its form. ---

    def _table_totals(self):
        rows = self._rows()
        group, (python, sql) = self._group(rows), self._aggregates(rows)
        self._lines.append(f"results = {rows.python}.group_by({_key_function(group)}).agg({python})")
        names = ", ".join(group)
        return self._write_table(f"select {names}, {sql} from ({rows.query}) it group by {names}", group)

    def _ranking(self):
        rows = self._rows()
        group, by = self._group(rows), self._rng.choice(ORDERED)
        return self._rank(rows, group, _key_function(group), by, ties="id")

    def _ranked_totals(self):
        rows, by = self._rows(), self._rng.choice(["price", "quantity", "wait"])
        totals = Relation(
            f"{rows.python}.group_by({_key_function(('day', 'number'))}).agg(amount=total({_field(by)}))"
            '.with_key().map(lambda it: {"day": it.key[0], "number": it.key[1], **it.value})',
            f"select day, number, sum({by}) amount from ({rows.query}) it group by day, number",
            ("day", "number", "amount"),
        )
        return self._rank(totals, ("day",), _key_function(("day",)), "amount", ties="number")

    def _joined_rows(self):
        rows = self._with_customers(self._table("orders"))
        self._lines.append(f"results = {rows.python}")
        return self._write_table(rows.query, ("id",))

    def _stream_totals(self):
        events = self._events()
        (keyed, group), (python, sql) = self._keyed(events), self._aggregation(events)
        self._lines.append(f"results = {keyed}.{python}")
        names = ", ".join(group)
        query = f"select {names}, {sql} from ({events.query}) it group by {names}"
        # A bare number is no row for the SQL sink.
        return self._write_table(query, group, may_be_keyed=python != "count()")

    def _windows(self):
        events = self._events()
        (keyed, group), (python, sql) = self._keyed(events), self._aggregation(events)
        window, bounds = self._window()
        self._lines.append(f"results = {keyed}.window({window}).{python}")
        return self._write_windows(_by_window(events.query, group, bounds, sql), group)

    def _rollup(self):
        events, unit_s = self._events(), self._inputs.unit_s
        keyed, group = self._keyed(events)
        size_s = self._rng.choice([2, 6, 24]) * unit_s
        self._lines += [
            f'slices = {keyed}.window(tumbling("{unit_s}s"))'
            f".agg(n=count(), sold=total({_field('quantity')}))",
            f'results = slices.window(tumbling("{size_s}s")).agg(slices=count(), '
            'sold=total(lambda it: it.value["sold"]), busiest=most(lambda it: it.value["n"]))',
        ]
        slices = _by_window(events.query, group, _hops(unit_s, unit_s), "count(*) n, sum(quantity) sold")
        slices = f"select {', '.join(group)}, n, sold, window_start at from ({slices}) it"
        sql = "count(*) slices, sum(sold) sold, max(n) busiest"
        return self._write_windows(_by_window(slices, group, _hops(size_s, size_s), sql), group)

    def _joined_totals(self):
        sales, how = self._sales(), self._rng.choice(["join", "left_join"])
        self._rates(is_beside_sales=False)
        python, sql = self._aggregates(sales)
        merge, _ = _merge((), ("rate",))
        self._lines.append(f"results = sales.agg({python}).{how}(rates, {merge})")
        query = f"""select one.*, rate from (select shop, {sql} from ({sales.query}) it group by shop) one
            {how.replace("_", " ")} (select distinct on (shop) * from {self._inputs.table("rates")}
                order by shop, at desc) other using (shop)"""
        return self._write_table(query, ("shop",))

    def _sessions(self):
        sales, gap_s = self._sales(), self._inputs.unit_s
        self._grounds.append(PUBLISHED_ONCE)
        self._lines.append(f'results = sales.window(session("{gap_s}s")).count()')
        query = f"""
            select shop, min(at) window_start, max(at) + interval '{gap_s} s' window_end, count(*) count
            from (select *, count(*) filter (where pause >= '{gap_s} s') over by_time number_of_session
                from (select *, at - lag(at) over (partition by shop order by at) pause
                    from ({sales.query}) it) it
                window by_time as (partition by shop order by at)) it
            group by shop, number_of_session"""
        return self._write_windows(query, ("shop",))

    def _joined_events(self):
        events = self._joined_sales()
        self._lines.append(f'{events.python}.to("{self._inputs.name}")')
        return f"select {', '.join(events.columns)} from ({events.query}) it", ("id",), "events"

    def _published_once(self):
        """Results that nothing can replace. No default is right for them, given the disorder and outages."""
        events, unit_s, name = self._sales(), self._inputs.unit_s, self._inputs.name
        self._grounds.append(PUBLISHED_ONCE)
        self._lines.append(f'results = {events.python}.window(tumbling("{unit_s}s")).count()')
        query = _by_window(events.query, ("shop",), _hops(unit_s, unit_s), "count(*) count")
        variant = self._rng.choice(["to", "compacted", "total"])
        if variant == "total":
            self._grounds.append(RECOUNTED)
            self._lines.append("results = results.agg(sales=total(lambda it: it.value))")
            return self._write_table(
                f"select shop, sum(count) sales from ({query}) it group by shop", ("shop",)
            )
        if variant == "compacted":
            self._grounds.append(WINDOWS_ERASED)
            self._existing_output = {"cleanup_policy": "compact"}
        row = '{"shop": it.key, "start_ms": it.value.start_ms, "count": it.value.value}'
        self._lines.append(f'results.records().map(lambda it: {row}).to("{name}")')
        start_ms = "(extract(epoch from window_start) * 1000)::bigint start_ms"
        return f"select shop, {start_ms}, count from ({query}) it", ("shop", "start_ms"), "events"

    # --- Inputs ---

    def _table(self, which):
        self._used.append(which)
        self._lines.append(f'{which} = app.table("{self._inputs.topic(which)}", key=int, value=dict)')
        return Relation(which, f"table {self._inputs.table(which)}", ("id", *FIELDS, "at"))

    def _rows(self):
        rows = self._filtered(self._table("orders"))
        return self._with_customers(rows) if self._rng.random() < 0.3 else rows

    def _with_customers(self, orders):
        """Join by a foreign key. The customer's label, day and wait take the place of the order's."""
        customers, how = self._table("customers"), self._rng.choice(["join", "left_join"])
        merge, columns = _merge(orders.columns, ("label", "day", "wait"))
        self._lines.append(f"joined = {orders.python}.{how}(customers, {merge}, on={_field('customer')})")
        query = f"""select {columns} from ({orders.query}) one
            {how.replace("_", " ")} ({customers.query}) other on one.customer = other.id"""
        return Relation("joined", query, orders.columns)

    def _sales(self):
        self._used.append("sales")
        self._lines.append(f'sales = app.stream("{self._inputs.topic("sales")}", key=str, value=dict)')
        return Relation("sales", f"table {self._inputs.table('sales')}", tuple(SALE))

    def _rates(self, *, is_beside_sales):
        """Declare the rates for a join, which needs their keys where the other side has them."""
        inputs = self._inputs
        self._used.append("rates")
        self._lines.append(f'rates = app.table("{inputs.topic("rates")}", key=str, value=dict)')
        if inputs.partitions > 1 and (
            inputs.rates_producer or (is_beside_sales and inputs.has_two_producers)
        ):
            self._grounds.append(MISPLACED)

    def _events(self):
        chance = self._rng.random()
        if chance < 0.2:
            return self._joined_sales()
        if chance < 0.8 or self._inputs.is_live:
            return self._filtered(self._sales())
        self._used.append("payments")
        topic = self._inputs.topic("payments")
        self._lines.append(f'payments = app.stream("{topic}", key=int, value=dict, time={_field("at")})')
        return Relation("payments", f"table {self._inputs.table('payments')}", ("id", *FIELDS))

    def _joined_sales(self):
        """Join each sale with the row that was valid at its time."""
        sales, how, table = self._sales(), self._rng.choice(["join", "left_join"]), self._inputs.table
        if self._rng.random() < 0.7:
            # All sales are older than the copy of the customers, and so than every later change.
            self._table("customers")
            taken, other = (
                ("price", "wait", "day"),
                f"{table('first_customers')} other on customer_id = other.id",
            )
            left = 'sales.filter(lambda row: row["customer"] is not None)'
            left += f".key_by({_field('customer')}, key=int)"
            query = f"select *, customer customer_id from ({sales.query}) it where customer is not null"
            right = "customers"
        else:
            self._rates(is_beside_sales=True)
            taken, left, query, right = ("rate",), "sales", sales.query, "rates"
            other = f"""lateral (select rate from {table("rates")} where shop = one.shop and at <= one.at
                order by at desc limit 1) other on true"""
        merge, columns = _merge(sales.columns, taken)
        self._lines.append(f"joined = {left}.{how}({right}, {merge})")
        query = f"select {columns}, one.at from ({query}) one {how.replace('_', ' ')} {other}"
        return Relation("joined", query, (*sales.columns, *taken))

    # --- Steps ---

    def _filtered(self, rows):
        if self._rng.random() < 0.8:
            return rows
        python = f'{rows.python}.filter(lambda row: row["quantity"] != 1)'
        return Relation(
            python, f"select * from ({rows.query}) it where quantity is distinct from 1", rows.columns
        )

    def _group(self, rows):
        names = [each for each in GROUPS if each in rows.columns]
        return tuple(self._rng.sample(names, self._rng.choice([1, 1, 2])))

    def _keyed(self, events):
        """Return the stream with the keys that its producers gave it, or with others, and their columns."""
        if events.python.startswith("sales") and self._rng.random() < 0.5:
            return events.python, ("shop",)
        group = self._group(events)
        return f"{events.python}.key_by({_key_function(group)})", group

    def _aggregation(self, events):
        if self._rng.random() < 0.3:
            return "count()", "count(*) count"
        python, sql = self._aggregates(events)
        return f"agg({python})", sql

    def _aggregates(self, rows):
        choices = [
            (function, column)
            for function in self._rng.sample(list(AGGREGATES), 4)
            for column in [self._rng.choice([it for it in AGGREGATES[function][1] if it in rows.columns])]
        ]
        python = [f"{function}_{column}={function}({_field(column)})" for function, column in choices]
        sql = [
            f"{AGGREGATES[function][0].format(column)} {function}_{column}" for function, column in choices
        ]
        return ", ".join(["n=count()", *python]), ", ".join(["count(*) n", *sql])

    def _window(self):
        """Return a kind of window, and a query for the bounds of those that contain the time `at`."""
        unit_s, chance = self._inputs.unit_s, self._rng.random()
        if chance < 0.2 and not self._inputs.is_live:
            zone = self._rng.choice(["Europe/Berlin", "Asia/Kolkata", "America/New_York"])
            midnight = f"date_trunc('day', at at time zone '{zone}')"
            return f'daily("{zone}")', (
                f"select {midnight} at time zone '{zone}' window_start, "
                f"({midnight} + interval '1 day') at time zone '{zone}' window_end"
            )
        every_s = self._rng.choice([1, 2, 4]) * unit_s
        if chance < 0.45:
            return f'hopping("{3 * every_s}s", every="{every_s}s")', _hops(3 * every_s, every_s)
        return f'tumbling("{every_s}s")', _hops(every_s, every_s)

    def _rank(self, rows, group, function, by, *, ties):
        length, ascending = self._rng.randint(1, 3), self._rng.random() < 0.5
        direction = ", ascending=True" if ascending else ""
        self._lines.append(
            f"results = {rows.python}.group_by({function}).top({length}, by={_field(by)}{direction})"
        )
        order = f"{by} {'asc' if ascending else 'desc'}, {ties}"
        query = f"""select * from (
            select *, row_number() over (partition by {", ".join(group)} order by {order}) rank
            from ({rows.query}) it) ranked where rank <= {length}"""
        return self._write_table(query, (*group, "rank"))

    # --- Outputs ---

    def _write_table(self, query, key, *, may_be_keyed=True):
        # Only `to_rows` can tell a sink that a key which looks like JSON is text.
        is_ambiguous = key == ("label",) and self._inputs.has_labels_like_json
        if may_be_keyed and len(key) == 1 and self._rng.random() < 0.4 and not is_ambiguous:
            self._lines.append(f'results.to("{self._inputs.name}")')
            return query, key, "keyed"
        if self._rng.random() < 0.05:
            self._existing_output = {}
            self._grounds.append(NOT_COMPACTED)
        self._write_rows(key)
        return query, key, "rows"

    def _write_windows(self, query, group):
        self._write_rows(group)
        return query, (*group, "window_start"), "rows"

    def _write_rows(self, key):
        self._lines.append(f'results.to_rows("{self._inputs.name}", key={key if key[1:] else key[0]!r})')


def _field(column):
    return f'lambda row: row["{column}"]'


def _key_function(group):
    if len(group) > 1:
        parts = ", ".join(f'row["{each}"]' for each in group)
        return f"lambda row: ({parts}), key=tuple[{', '.join(f'{GROUPS[each]} | None' for each in group)}]"
    return _field(group[0]) + ("" if GROUPS[group[0]] == "str" else f", key={GROUPS[group[0]]}")


def _merge(columns, taken):
    """Return the function and the SQL that add the columns `taken` from the other side of a join."""
    fields = ", ".join(f'"{each}": other and other["{each}"]' for each in taken)
    sql = [f"one.{each}" for each in columns if each not in taken] + [f"other.{each}" for each in taken]
    return f"lambda one, other: {{**one, {fields}}}", ", ".join(sql)


def _hops(size_s, every_s):
    return f"""
        select window_start, window_start + interval '{size_s} s' window_end
        from generate_series(0, {size_s - every_s}, {every_s}) back,
            lateral (select date_bin('{every_s} s', at, 'epoch') - back * interval '1 s' window_start) it"""


def _by_window(events, group, bounds, aggregates):
    names = ", ".join([*group, "window_start", "window_end"])
    return f"select {names}, {aggregates} from ({events}) it, lateral ({bounds}) bounds group by {names}"
