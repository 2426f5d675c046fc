"""The two sinks of a history, and the comparison of what they have written with its source."""

import asyncio
import itertools
import re
from collections import Counter
from pathlib import Path

import duckdb
import psycopg

from streamkeep.connect import testing
from tests.trials.schema_histories.figures import DUCKDB, POSTGRESQL, are_equal, column_at, figures_in

_QUERY_ERRORS = (duckdb.Error, psycopg.Error)


class Copy:
    def __init__(self, history, world, connector, config):
        self._bootstrap = world.cluster.bootstrap
        self.history = history
        self.definition = {
            "name": f"{history.name}-{self.kind}",
            "connector": connector,
            "topics": [history.topic],
            "config": config | history.sink_settings,
        }
        self.new_names = {}
        """The names that advice has given to fields."""

    def start_over(self):
        self._empty()
        asyncio.run(testing.delete(self._bootstrap, self.definition))

    def differences(self):
        """Return what a query of the copy answers otherwise than one of the source."""
        try:
            self._open()
            ids = [each for (each,) in self._query(f"select id from {self.table} order by id")]
            if ids != self.history.ids():
                return [f"it has the rows {ids}, not {self.history.ids()}"]
            fields = self.history.expected()
            found = [self._field_difference(each, fields) for each in fields]
            return [each for each in (*found, self._type_difference(), self._day_difference()) if each]
        except _QUERY_ERRORS as error:
            return [_first_line(error)]

    def _query(self, query):
        return self.connection.execute(query).fetchall()

    def _field_difference(self, field, fields):
        """One column must have all of the field's values, under any name that the field has had."""
        answers = {}
        levels = [self._with_new_names(names) for names in zip(*reversed(field.paths), strict=True)]
        for path in itertools.product(*levels):
            if path[0] not in self._columns:
                continue
            try:
                found = figures_in(
                    self.engine, self.connection, self.table, path, field.kind, ids=field.values
                )
                if not are_equal(found, field.figures, field.kind):
                    answers[".".join(path)] = _shown(found)
                elif foreign := self._foreign_values(path, field, fields):
                    answers[".".join(path)] = f"values in {foreign} rows that lacked the field"
                else:
                    return None
            except _QUERY_ERRORS as error:
                answers[".".join(path)] = _first_line(error)
        if field.figures[0] == 0:  # A field that has always been null needs no column.
            return None
        return f"{'.'.join(field.paths[-1])} ({field.kind}) is {_shown(field.figures)}, but it has {answers}"

    def _with_new_names(self, names):
        return list(dict.fromkeys([*names, *(new for each in names for new in self.new_names.get(each, ()))]))

    def _foreign_values(self, path, field, fields):
        """Count the rows that never had the field, but have more than a default in its column.

        A field that takes the last name of a dropped one continues its column, as it would in any table.
        """
        if not field.values:
            return 0
        sharing = [it for it in fields if _continues(it, field) or _continues(field, it) or it is field]
        ids = ", ".join(str(each) for it in sharing for each in it.values)
        column = column_at(self.engine, path, "text")
        is_default = f"{column}::text in ('', '0', '0.0', 'false')"
        return self._query(f"select count(*) from {self.table} where id not in ({ids}) and not {is_default}")[
            0
        ][0]

    def _type_difference(self):
        if refunds := self.history.refunds:
            query = f"select id from {self.table} where _record_type like '%Refund' order by id"
            found = [each for (each,) in self._query(query)] if "_record_type" in self._columns else None
            if found != refunds:
                return f"the refunds are {found}, not {refunds}"
        return None

    def _day_difference(self):
        return None


class Lake(Copy):
    kind, engine, table = "lake", DUCKDB, "lake"

    def __init__(self, history, world, *, is_by_day):
        self.connection = world.duckdb
        self._is_by_day = is_by_day
        time = ".".join(each.name for each in history.time_path)
        paths = {"partition_by": [f"day({time})"]} if is_by_day else {}
        super().__init__(history, world, "objects", {"url": str(world.folder / history.name), **paths})

    def _empty(self):
        for each in list(Path(self.definition["config"]["url"]).rglob("*.parquet")):
            each.unlink()

    def _open(self):
        """Read the folder as the guide does. Of a table whose rows change, take each key's last record."""
        files = f"{self.definition['config']['url']}/{self.history.topic}/**/*.parquet"
        rows = f"select * from read_parquet('{files}', union_by_name = true, filename = '_file')"
        if not self.history.is_insert_only:
            rows += (
                " qualify row_number() over (partition by _key order by _offset desc) = 1 and not _deleted"
            )
        self.connection.execute(f"create or replace table lake as {rows}")
        self._columns = {name for name, *_ in self._query("describe lake")}

    def _day_difference(self):
        if self._is_by_day:
            found = Counter(
                re.search(r"=([^/]*)/", each)[1] for (each,) in self._query("select _file from lake")
            )
            if found != self.history.days():
                return f"the days have {dict(found)} rows, not {dict(self.history.days())}"
        return None


class Table(Copy):
    kind, engine = "table", POSTGRESQL

    def __init__(self, history, world):
        self.connection, self.table = world.warehouse_connection, history.name
        config = {"url": world.warehouse.url, "table": "{table}", "auto_create": True, "key": ["id"]}
        super().__init__(history, world, "sql", config)

    def _empty(self):
        self.connection.execute(f"truncate {self.table}")

    def _open(self):
        self._columns = {
            each.name for each in self.connection.execute(f"select * from {self.table}").description
        }


def _continues(later, earlier):
    return later.paths[0][-1] == earlier.paths[-1][-1] and min(later.values) > max(earlier.values)


def _shown(figures):
    return "count {}, min {}, max {}, sum {}".format(*figures)


def _first_line(error):
    return str(error).splitlines()[0][:200]
