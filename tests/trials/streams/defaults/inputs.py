"""Draws a seed's input, and writes it to PostgreSQL and to topics, one round at a time.

| input | in PostgreSQL | in the cluster |
|---|---|---|
| orders | a table whose rows change | captured |
| customers | a table whose rows change, and `first_customers` as it was first copied | captured |
| payments | a table that only grows | captured |
| sales | a copy, for the queries | events from one or two kinds of producer |
| rates | a copy of every version | a compacted topic from one of them |
"""

import json
import random
from datetime import UTC, datetime, timedelta

from streamkeep_common.seams.real.clock import RealClock
from tests.trials.streams.rows.tables import COLUMNS, PRICES, QUANTITIES

ROUNDS = 3
CAPTURED = ("orders", "customers", "payments")
DAY_MS = 86_400_000
SHOPS = [f"shop-{number}" for number in range(6)]
WAITS = [
    None,
    "0",
    "9 s",
    "10 s",
    "0.25 s",
    "-5 min",
    "100 min",
    "2 h",
    "23 h",
    "1 day",
    "10 days",
    "2 days 1 h",
    "1 mon",
]
MOMENTS = [
    None,
    # As text, a time without a fraction follows one with a fraction.
    *(datetime(2024, 3, 31, tzinfo=UTC) + timedelta(seconds=each) for each in (0, 0.5, 1, -1, 86_400)),
    datetime(1969, 7, 20, 20, 17, tzinfo=UTC),
]
FIELDS = {name: each.sql_type for name, each in COLUMNS.items()} | {
    "price": "numeric(20, 2)",
    "quantity": "int",
    "wait": "interval",
    "due": "timestamptz",
    "customer": "int",
}
"""The columns of the captured tables, beside `id` and `at`."""
SALE = {
    "id": "int",
    "shop": "text",
    "label": "text",
    "number": "bigint",
    "quantity": "int",
    "customer": "int",
}


class Inputs:
    """A live program runs through a silence of its producers, which the clock must outlast. So a round of its
    events spans seconds, and otherwise hours. No event is more than a day late.
    """

    def __init__(self, seed):
        self.name = f"s{seed}"
        self._rng = rng = random.Random(f"inputs {seed}")
        self.is_live = rng.random() < 0.15
        self.unit_s = 1 if self.is_live else 3_600
        self.partitions = rng.choice([1, 2, 3])
        self.has_two_producers = rng.random() < 0.6
        self.rates_producer = int(rng.random() < 0.2)
        self._has_outage = rng.random() < 0.6
        self._disorder_ms = rng.choice([0, 100, 3_000]) * self.unit_s
        self._start_ms = (RealClock().now_ms() // DAY_MS - 3) * DAY_MS + 15 * 3_600_000
        # A few values of each column, so that groups have several rows, and some have only NULLs.
        self._values = {name: [None, *rng.sample(each.values, 3)] for name, each in COLUMNS.items()}
        self._values |= {"price": PRICES, "quantity": QUANTITIES, "wait": WAITS, "due": MOMENTS}
        self._values["customer"] = [None, *range(7)]
        self._backlog, self._next_id = [], 0

    @property
    def has_labels_like_json(self):
        return any(each and each.startswith(('"', "{")) for each in self._values["label"])

    def table(self, which):
        return f"{self.name}_{which}"

    def topic(self, which):
        return f"postgres.public.{self.table(which)}" if which in CAPTURED else self.table(which)

    def create(self, used, connection, cluster):
        for which in used:
            if which in CAPTURED:
                columns = {"id": "int primary key"} | FIELDS
            else:
                columns = SALE if which == "sales" else {"shop": "text", "rate": "int"}
            listed = ", ".join(map(" ".join, columns.items()))
            connection.execute(f"create table {self.table(which)} ({listed}, at timestamptz)")
            settings = {} if which == "sales" else {"cleanup_policy": "compact"}
            if which not in ("customers", "payments"):  # The source creates these, with one partition.
                cluster.create_topic(self.topic(which), partitions=self.partitions, settings=settings)

    def write(self, number, used, connection, producers):
        """Write the round `number`. `producers` has a function that sends for the SDK and for librdkafka."""
        if "rates" in used and number == 0:
            self._write_rates(connection, producers[self.rates_producer])
        if "customers" in used:
            self._change("customers", 6, connection)
            if number == 0:
                connection.execute(
                    f"create table {self.table('first_customers')} as table {self.table('customers')}"
                )
        if "orders" in used:
            self._change("orders", 24, connection)
        if "payments" in used:
            for time_ms in self._times(number):
                self._next_id += 1
                self._upsert("payments", self._next_id, time_ms, connection)
        if "sales" in used:
            self._write_sales(number, connection, producers)

    def _times(self, number):
        """Rounds end within windows, and one of them contains midnight."""
        span_ms = 7_300 * self.unit_s
        start_ms = self._start_ms + number * span_ms
        in_order = sorted(self._rng.sample(range(start_ms, start_ms + span_ms), 20))
        times = [each - self._rng.randint(0, self._disorder_ms) for each in in_order]
        # Some are at the very start of a window.
        return [each - each % (1_000 * self.unit_s) if self._rng.random() < 0.05 else each for each in times]

    def _row(self, names):
        unknown = self._rng.random() < 0.2
        return {
            name: None if unknown and name in ("price", "quantity") else self._rng.choice(self._values[name])
            for name in names
        }

    def _change(self, which, keys, connection):
        for _ in range(keys + 4):
            key, chance = self._rng.randrange(keys), self._rng.random()
            if chance < 0.2:
                connection.execute(f"delete from {self.table(which)} where id = %s", [key])
            elif chance < 0.23:
                connection.execute(f"delete from {self.table(which)} where label is null")
            else:
                self._upsert(which, key, self._start_ms, connection)
        self._upsert(which, 1, self._start_ms, connection)

    def _upsert(self, which, key, time_ms, connection):
        row = {"id": key, **self._row(FIELDS), "at": _moment(time_ms)}
        changes = ", ".join(f"{each} = excluded.{each}" for each in FIELDS)
        self._insert(which, row, connection, f"on conflict (id) do update set {changes}")

    def _insert(self, which, row, connection, more=""):
        marks = ", ".join(["%s"] * len(row))
        statement = f"insert into {self.table(which)} ({', '.join(row)}) values ({marks}) {more}"
        connection.execute(statement, list(row.values()))

    def _write_rates(self, connection, send):
        span_ms = 24_000 * self.unit_s
        for time_ms in sorted(
            self._rng.sample(range(self._start_ms - span_ms // 3, self._start_ms + span_ms), 15)
        ):
            row = {"shop": self._rng.choice(SHOPS), "rate": self._rng.choice([None, 1, 2, 3, 4])}
            self._insert("rates", row | {"at": _moment(time_ms)}, connection)
            send(self.topic("rates"), row["shop"].encode(), json.dumps(row).encode(), time_ms)

    def _write_sales(self, number, connection, producers):
        """There are two tills. In an outage, the second sends the middle round after the first's last."""
        due, self._backlog = self._backlog, []
        sales = []
        for time_ms in self._times(number):
            self._next_id += 1
            sale = {"id": self._next_id, "shop": self._rng.choice(SHOPS), **self._row(list(SALE)[2:])}
            sales.append((self._rng.randrange(2), sale, time_ms))
        if self._has_outage and number == 1:
            self._backlog = [each for each in sales if each[0]]
            sales = [each for each in sales if not each[0]]
        elif due:
            sales = sorted(due + sales, key=lambda each: each[0])
        for till, sale, time_ms in sales:
            self._insert("sales", sale | {"at": _moment(time_ms)}, connection)
            send = producers[till if self.has_two_producers else 0]
            send(self.topic("sales"), sale["shop"].encode(), json.dumps(sale).encode(), time_ms)


def _moment(time_ms):
    return datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=time_ms)
