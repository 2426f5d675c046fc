"""The two kinds of history: a topic whose schema evolves, and a PostgreSQL table that is altered.

Each writes a round of records at a time, and says what its copies must answer.
"""

import struct
from collections import Counter
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import ClassVar

import psycopg

from tests.trials.schema_histories.fields import Designer, draw_value
from tests.trials.schema_histories.figures import POSTGRESQL, figures_in, figures_of

PROPOSALS = 3
"""The most changes that a round proposes. Records may be written after each."""


@dataclass
class Expected:
    """What a copy must have of one field."""

    kind: str
    paths: list
    """The names that it has had, each as a tuple with that of the record that contains it."""
    figures: tuple = ()
    values: dict = field(default_factory=dict)
    """Its values by row id, for the rows that had the field. Empty if all rows have it."""


class History:
    def __init__(self, rng, name, kinds, time_kind, *, has_nesting):
        self.name = name
        self.events = []
        self.changes = Counter()
        self._rng = rng
        self._designer = Designer(rng, list(kinds), time_kind)
        self._version = self._designer.first(has_nesting=has_nesting)
        self._fields = {}
        self._first_names = {}
        self._last_id = 0
        self._remember_names()
        self.time_path = next(path for path in self._version.leaves() if path[-1].is_fixed)

    def advance(self, *, is_first):
        for _ in range(0 if is_first else self._rng.randint(1, PROPOSALS)):
            change = self._rng.choice(self._changes)
            if proposal := self._designer.propose(self._version, change):
                version, description = proposal
                is_accepted = self._apply(version, change)
                self.events.append(description + ("" if is_accepted else ": refused"))
                self.changes[change, is_accepted] += 1
                if is_accepted:
                    self._version = version
                    self._remember_names()
                    if self._rng.random() < 0.5:
                        self._write_rows()
        self._write_rows()

    def names(self):
        return {name for each in self._fields.values() for path in each.paths for name in path}

    def is_one_field(self, *names):
        """Return whether one field has had all these names, as its owner knows."""
        return any({path[-1] for path in each.paths} >= set(names) for each in self._fields.values())

    def _remember_names(self):
        for path in self._version.leaves():
            expected = self._fields.setdefault(path[-1].serial, Expected(path[-1].kind, []))
            expected.kind = path[-1].kind
            names = tuple(each.name for each in path)
            # A member that is added to a renamed record goes into the column with the record's first name.
            first = self._first_names.setdefault(path[0].serial, names[0])
            if not expected.paths and first != names[0]:
                expected.paths.append((first, *names[1:]))
            if names not in expected.paths:
                expected.paths.append(names)

    def _new_rows(self):
        first, self._last_id = self._last_id + 1, self._last_id + self._rng.randint(2, 6)
        self.events.append(f"rows {first} to {self._last_id}")
        return [{"id": each, **self._draw(self._version.fields)} for each in range(first, self._last_id + 1)]

    def _draw(self, fields):
        return {each.name: self._draw_value(each) for each in fields}

    def _draw_value(self, field):
        if field.is_optional and self._rng.random() < 0.25:
            return None
        if field.kind == "micros" and not field.is_fixed and self._rng.random() < 0.1:
            return datetime(1, 1, 1, tzinfo=UTC)  # Go's time for "not yet".
        return self._draw(field.members) if field.members else draw_value(self._rng, field.kind)


class TopicHistory(History):
    """A producer's schemas. The expected figures come from the values that it has drawn."""

    source = None
    is_insert_only = True

    def __init__(self, rng, name, form, world):
        super().__init__(rng, name, form.types, form.time_kind, has_nesting=True)
        self.kind, self.topic = form.name, name
        self.sink_settings = {"schema_registry": world.cluster.registry_url}
        self.refunds = []
        self._form, self._world, self._changes = form, world, form.changes
        world.cluster.create_topic(name, partitions=rng.choice((1, 1, 2)))
        assert self._apply(self._version, "create"), form.schemas(self._version)
        self.events.append(form.schemas(self._version)["Payment"][1])

    def expected(self):
        written = [each for each in self._fields.values() if each.values]
        for each in written:
            each.figures = figures_of(each.kind, each.values.values())
        return written

    def ids(self):
        return list(range(1, self._last_id + 1))

    def days(self):
        times = self._fields[self.time_path[-1].serial].values.values()
        return Counter(each.date().isoformat() for each in times)

    def _apply(self, version, change):
        schemas = self._form.schemas(version)
        subjects = {f"{self.topic}-{end}": text for end, text in schemas.values()}
        registry, schema_type = self._world.registry, self._form.schema_type
        if len(subjects) > 1 and not all(registry.accepts(*each, schema_type) for each in subjects.items()):
            return False
        ids = {each: registry.register(each, text, schema_type) for each, text in subjects.items()}
        if None in ids.values():
            return False
        self._schema_ids = {name: ids[f"{self.topic}-{end}"] for name, (end, _) in schemas.items()}
        return True

    def _write_rows(self):
        for row in self._new_rows():
            record_type = self._rng.choice(self._version.record_types)
            if record_type == "Refund":
                self.refunds.append(row["id"])
            for path in self._version.leaves():
                holder = row if len(path) == 1 else row[path[0].name] or {}
                self._fields[path[-1].serial].values[row["id"]] = holder.get(path[-1].name)
            value = struct.pack(">bI", 0, self._schema_ids[record_type])
            value += self._form.encode(self._version, record_type, row)
            self._world.producer.send(self.topic, value, key=str(row["id"]).encode())


class TableHistory(History):
    """A table's migrations. The expected figures come from PostgreSQL."""

    kind = "postgresql"
    refunds = ()
    sink_settings: ClassVar = {}
    _changes = ("add", "add", "drop", "rename", "rename", "widen", "widen", "retype", "reuse_name")
    _types: ClassVar = {
        "int": "integer",
        "long": "bigint",
        "float": "real",
        "double": "double precision",
        "decimal": "numeric(9, 2)",
        "wide_decimal": "numeric(20, 2)",
        "fine_decimal": "numeric",
        "text": "text",
        "boolean": "boolean",
        "date": "date",
        "millis": "timestamptz(3)",
        "micros": "timestamptz",
        "duration": "interval",
    }

    def __init__(self, rng, name, world):
        super().__init__(rng, name, self._types, "micros", has_nesting=False)
        self.topic = f"{name}.public.{name}"
        self.is_insert_only = rng.random() < 0.5
        config = {"dsn": world.shop.url, "tables": [f"public.{name}"]}
        self.source = {"name": name, "connector": "postgres", "config": config}
        self._database = world.shop_connection
        columns = ", ".join(f"{each.name} {self._types[each.kind]}" for each in self._version.fields)
        self._execute(f"create table {name} (id bigint primary key, {columns})")

    def expected(self):
        for each in self._version.fields:
            figures = figures_in(POSTGRESQL, self._database, self.name, (each.name,), each.kind)
            self._fields[each.serial].figures = figures
        return [self._fields[each.serial] for each in self._version.fields]

    def ids(self):
        return [each for (each,) in self._database.execute(f"select id from {self.name} order by id")]

    def days(self):
        time = next(each.name for each in self._version.fields if each.is_fixed)
        query = f"select ({time} at time zone 'UTC')::date::text from {self.name}"
        return Counter(each for (each,) in self._database.execute(query))

    def _execute(self, statement):
        self._database.execute(statement)
        self.events.append(statement)

    def _apply(self, version, change):
        old, new = ({each.number: each for each in it.fields} for it in (self._version, version))
        (number,) = [each for each in old | new if _column(old.get(each)) != _column(new.get(each))]
        try:
            self._execute(f"alter table {self.name} {self._alteration(old.get(number), new.get(number))}")
        except (psycopg.DataError, psycopg.errors.CannotCoerce):
            return False
        if number in old and number in new:  # A column keeps its earlier names when it is retyped.
            self._fields[new[number].serial] = self._fields[old[number].serial]
        return True

    def _alteration(self, old, new):
        if new is None:
            return f"drop {old.name}"
        column_type = self._types[new.kind]
        if old is None:
            default = "" if new.is_optional else f" default '{draw_value(self._rng, new.kind)}'"
            return f"add {new.name} {column_type}{default}"
        if old.name != new.name:
            return f"rename {old.name} to {new.name}"
        cast = f"{new.name}::{column_type}"
        return f"alter {new.name} drop default, alter {new.name} type {column_type} using {cast}"

    def _write_rows(self):
        """Unless the table only grows, also update one of the earlier rows, and delete another."""
        if not self.is_insert_only and len(earlier := self.ids()) > 2:
            updated, deleted = self._rng.sample(earlier, 2)
            column = self._rng.choice(self._version.fields)
            update = f"update {self.name} set {column.name} = %s where id = {updated}"
            self._database.execute(update, [self._draw_value(column)])
            self._database.execute(f"delete from {self.name} where id = {deleted}")
        for row in self._new_rows():
            insert = f"insert into {self.name} ({', '.join(row)}) values ({', '.join(['%s'] * len(row))})"
            self._database.execute(insert, list(row.values()))


def _column(field):
    return field and (field.name, field.kind)
