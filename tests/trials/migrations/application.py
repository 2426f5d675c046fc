"""An application with a plain and a partitioned table, which it writes to and migrates at random."""

import itertools
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

TABLES = ("orders", "events")
_COLUMNS = "id int, region int not null, state state, total numeric(10, 2)"
_STATE = "(enum_range(null::state))[1 + {} % cardinality(enum_range(null::state))]"


class Application:
    """Each method in `migrations` returns the SQL of one transaction, or None if it does not apply."""

    def __init__(self, database, rng):
        self._database, self._rng = database, rng
        self._numbers = itertools.count(10)
        self._ids = itertools.count(100)
        self._columns = {table: [] for table in TABLES}
        self.earlier_names = {}
        self._regions = [0, 1]
        self._label = "new"
        self._between_writes = threading.Lock()
        self.migrations = (
            *(self.add_column, self.add_column, self.drop_column, self.rename_column, self.retype_column),
            *(self.set_default, self.change_enum, self.retype_key, self.widen_key),
            *(self.add_partition, self.remove_partition, self.swap, self.truncate),
        )
        database.sql(
            "create type state as enum ('new', 'paid')",
            f"create table orders ({_COLUMNS}, primary key (id))",
            f"create table events ({_COLUMNS}, primary key (id, region)) partition by list (region)",
            *(f"create table events_{each} partition of events for values in ({each})" for each in (0, 1)),
            *(
                f"insert into {it} select n, n % 2, 'new', 19.99 from generate_series(1, 40) n"
                for it in TABLES
            ),
        )

    def migrate(self):
        with self._between_writes:
            while not (statement := self._rng.choice(self.migrations)(self._rng.choice(TABLES))):
                pass
            self._database.sql(statement)
        return statement

    @contextmanager
    def writing(self):
        done = threading.Event()
        with ThreadPoolExecutor() as pool:
            writer = pool.submit(self._write, random.Random(self._rng.random()), done)
            try:
                yield
            finally:
                done.set()
                writer.result()

    def _write(self, rng, done):
        with self._database.connect() as connection:
            # The pauses grow, so that a slow machine does not get more work.
            pauses_s = itertools.count(0.01, 0.005)
            while not done.wait(next(pauses_s)):
                with self._between_writes:
                    table, number, region = rng.choice(TABLES), next(self._ids), rng.choice(self._regions)
                    row = f"id = (select id from {table} order by id offset {rng.randrange(80)} limit 1)"
                    values = "".join(f", {name} = '{number}'" for name in self._columns[table])
                    connection.execute(
                        f"insert into {table} values ({number}, {region}, {_STATE.format(number)}, 0.5); "
                        + rng.choice(
                            [f"update {table} set total = total + 1.01{values}", f"delete from {table}"]
                        )
                        + f" where {row}"
                    )

    def _new_name(self):
        return f"n{next(self._numbers)}"

    def _column(self, table):
        return self._rng.choice(self._columns[table] or [None])

    def add_column(self, table):
        self._columns[table].append(name := self._new_name())
        default = self._rng.choice(["", "not null default 7", "default (random() * 9)::int"])
        return f"alter table {table} add {name} int {default}"

    def drop_column(self, table):
        if name := self._column(table):
            self._columns[table].remove(name)
        return name and f"alter table {table} drop {name}"

    def rename_column(self, table):
        new = self._new_name()
        if name := self._column(table):
            self._columns[table][self._columns[table].index(name)] = new
            self.earlier_names[new] = name
        return name and f"alter table {table} rename {name} to {new}"

    def retype_column(self, table):
        name, kind = self._column(table), self._rng.choice(["int", "bigint", "text"])
        change = f"alter {name} drop default, alter {name} drop not null, alter {name} type {kind}"
        return name and f"alter table {table} {change} using {name}::int + {self._rng.randrange(2)}"

    def set_default(self, table):
        return (name := self._column(table)) and f"alter table {table} alter {name} set default '3'"

    def change_enum(self, _table):
        if self._rng.randrange(2):
            return f"alter type state add value '{self._new_name()}'"
        old, self._label = self._label, self._new_name()
        return f"alter type state rename value '{old}' to '{self._label}'"

    def retype_key(self, table):
        return f"alter table {table} alter id type bigint using id - {self._rng.choice([0, 1000])}"

    def widen_key(self, table):
        narrow = f"conrelid = '{table}'::regclass and contype = 'p' and cardinality(conkey) = 1"
        for (name,) in self._database.sql(f"select conname from pg_constraint where {narrow}"):
            return f"alter table {table} drop constraint {name}, add primary key (id, region)"
        return None

    def add_partition(self, _table):
        self._regions.append(region := next(self._numbers))
        if self._rng.randrange(2):
            return f"create table events_{region} partition of events for values in ({region})"
        return (
            f"create table events_{region} (like events including all); "
            f"insert into events_{region} values (1, {region}), (2, {region}); "
            f"alter table events attach partition events_{region} for values in ({region})"
        )

    def remove_partition(self, _table):
        verb = self._rng.choice(["drop table", "alter table events detach partition", "truncate"])
        return f"{verb} events_{self._regions.pop(0)}" if self._regions[1:] else None

    def swap(self, _table):
        return (
            "create table next (like orders including all); "
            "insert into next select * from orders where id % 5 <> 0; "
            f"alter table orders rename to {self._new_name()}; alter table next rename to orders"
        )

    def truncate(self, table):
        return f"truncate {table}"
