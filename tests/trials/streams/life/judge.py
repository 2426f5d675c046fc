"""Computes a story's results with DuckDB, from the whole input. Only an announcement leaves records out."""

import json
import re
from collections import defaultdict
from datetime import datetime

import duckdb

from tests.trials.streams.life.program import AGGREGATES, EVERY_MS, GRACE_MS, LISTED, SLICE_MS

SCHEMA = """
CREATE TABLE input (topic TEXT, key TEXT, value JSON, time BIGINT);
CREATE VIEW orders AS SELECT (value->>'id')::INT AS id, key AS customer, (value->>'amount')::INT AS amount,
    coalesce(value->>'currency', 'EUR') AS currency, time FROM input WHERE topic = 'orders';
CREATE VIEW customers AS SELECT key, value->>'region' AS region, time,
    if(value IS NULL, NULL, coalesce((value->>'tier')::INT, 1)) AS tier FROM input WHERE topic = 'customers';
CREATE VIEW regions AS SELECT key, time,
    if(value IS NULL, NULL, coalesce((value->>'tax')::INT, 19)) AS tax FROM input WHERE topic = 'regions';
"""
COLUMNS = {
    "n": "count(*) FILTER (id >= {})",
    "spent": "sum(amount) FILTER (id >= {})",
    "most": "max(amount) FILTER (id >= {})",
}
OF_GROUPS = {
    "collect": f"list(points ORDER BY customer)[:{LISTED}]",
    "count": "count(points)",
    "count_distinct": "count(DISTINCT points)",
    "least": "min(points)",
    "mean": "sum(points) / count(points)",
    "most": "max(points)",
    "total": "sum(points)",
}
NEWEST = "QUALIFY time = max(time) OVER (PARTITION BY key)"


class Judge:
    """Judges one chapter at a time: the results of the orders from the id `first` on."""

    def __init__(self):
        self._database = duckdb.connect(config={"threads": 1})
        self._database.execute(SCHEMA)
        self._tables = {each: {} for each in ("located", "grouped", "ranked")}
        self.rewind(0, 0)

    def rewind(self, first, time_ms):
        """Expect the orders from `first` on again, and the windows that begin at or after `time_ms`."""
        self.first, self._earliest_ms, self._closed_ms = first, time_ms, 0
        self._since = defaultdict(int)
        self._late = [-1]
        self._lost_before_ms = defaultdict(int)
        """For each step, the first window that it must emit. If it emits earlier ones, they must be whole."""

    def forget_input(self):
        self._database.execute("DELETE FROM input")

    def add(self, topic, records):
        rows = [{"key": key, "value": value, "time": time} for key, value, time in records]
        self._database.execute(
            "INSERT INTO input "
            "SELECT ?, r->>'key', r->>'value', r->>'time' FROM unnest(?::JSON::JSON[]) t(r)",
            [topic, json.dumps(rows)],
        )

    def hear(self, warnings, backlog=()):
        """`backlog` has the ids of the only orders that may be late."""
        for warning in warnings:
            for step in re.findall(r"step '(\w+)' starts empty", warning):
                self._since |= {(step, column): self.first for column in ("", *AGGREGATES[-1])}
            for column, step in re.findall(r"'(\w+)' of step '(\w+)' starts from", warning):
                self._since[step, column] = self.first
            for table in re.findall(r"-(located|grouped|ranked)' keeps any earlier (?:row|group)", warning):
                self._tables[table].clear()
            if re.search(r"step 'windows' misses records.*: it came too late", warning):
                self._late += backlog
            for step, start in re.findall(
                r"step '(\w+)' emits only windows .*? after (\S+Z).* are lost", warning
            ):
                self._lost_before_ms[step] = round(datetime.fromisoformat(start).timestamp() * 1_000)

    def differences(self, version, read, time_ms):
        """`read` returns the keys and values that this chapter has added to an output."""
        found = {}
        for feature, choices in ({"copied": {}} | version).items():
            query = getattr(self, f"_{feature}_query")(**choices, time_ms=time_ms)
            written = sorted(map(_text, self._results(feature, read(feature))))
            rows = self._database.execute(query).fetchall()
            expected = sorted(
                _text(it) for it in rows if not self._is_lost(feature, it) or _text(it) in written
            )
            if written != expected:
                lacking, surplus = set(expected) - set(written), set(written) - set(expected)
                found[feature] = (
                    f"{len(written)} results for {len(expected)}; "
                    f"lacks {sorted(lacking)[:3]}, and has {sorted(surplus)[:3]}"
                )
        return found

    def end_chapter(self, next_id, time_ms):
        self.first, self._closed_ms = next_id, time_ms

    def _is_lost(self, feature, row):
        return feature in ("windows", "rollup") and row[1]["start_ms"] < self._lost_before_ms[feature]

    def _results(self, feature, records):
        if feature in self._tables:
            self._tables[feature].update(records)
            return [(key, row) for key, row in self._tables[feature].items() if row is not None]
        if feature in ("windows", "rollup"):
            return {(key, window["start_ms"]): (key, window) for key, window in records}.values()
        return dict(records).items() if feature in ("totals", "visits") else records

    def _copied_query(self, **_):
        order = "struct_pack(id, customer, amount, currency)"
        return f"SELECT customer, {{'order': {order}}} FROM orders WHERE id >= {self.first}"

    def _joined_query(self, how, least_tier, factor, **_):
        return f"""
            SELECT customer, {{id: id, points: if(tier >= {least_tier}, tier * {factor}, NULL)}}
            FROM orders o ASOF LEFT JOIN customers c ON customer = key AND o.time >= c.time
            WHERE id >= {self.first} AND ({how == "left_join"} OR tier >= {least_tier})"""

    def _located_query(self, how, least_tier, fee, **_):
        return f"""
            SELECT c.key, {{fee: {fee}, customer: struct_pack(region, tier),
                region: if(tax IS NULL, NULL, {{tax: tax}})}}
            FROM (FROM customers {NEWEST}) c LEFT JOIN (FROM regions {NEWEST}) r ON region = r.key
            WHERE tier >= {least_tier} AND ({how == "left_join"} OR tax IS NOT NULL)"""

    def _grouped_query(self, rows, by, least_tier, columns, **_):
        return f"""
            SELECT {by}::TEXT, {{{", ".join(f"'{each}': {OF_GROUPS[each]}" for each in columns)}}}
            FROM (SELECT c.key AS customer, region, tier, tier + {"tax" if rows == "taxed" else 0} AS points
                  FROM (FROM customers {NEWEST}) c LEFT JOIN (FROM regions {NEWEST}) r ON region = r.key)
            WHERE tier >= {least_tier} AND points IS NOT NULL GROUP BY {by}"""

    def _ranked_query(self, by, least_tier, limit, ascending, nulls, **_):
        order = "ASC" if ascending else "DESC"
        return f"""
            SELECT json_array({by}, row_number() OVER ranks)::TEXT,
                {{'key': key, 'value': struct_pack(region, tier)}}
            FROM (SELECT *, CASE tier WHEN 2 THEN 'low' WHEN 3 THEN 'high' END AS rebate
                  FROM customers {NEWEST})
            WHERE tier >= {least_tier} AND ({nulls == "group"} OR {by} IS NOT NULL)
            WINDOW ranks AS (PARTITION BY {by} ORDER BY tier {order}, key)
            QUALIFY row_number() OVER ranks <= {limit}"""

    def _rollup_query(self, by, time_ms):
        value = "{slices: count(*), orders: sum(n), fewest: min(n)}"
        return f"""
            SELECT {by}, {{start_ms: start, end_ms: start + {EVERY_MS}, value: {value}}}
            FROM (SELECT {by}, time - time % {EVERY_MS} AS start, time // {SLICE_MS}, count(*) AS n
                  FROM orders WHERE id >= {self._since["slices", ""]} GROUP BY ALL)
            WHERE start BETWEEN {self._earliest_ms} AND {time_ms - EVERY_MS}
            GROUP BY {by}, start HAVING start > {self._closed_ms - EVERY_MS}"""

    def _totals_query(self, by, columns, step="totals", **_):
        return (
            f"SELECT {by}, {self._row(step, columns)} FROM orders GROUP BY 1 HAVING max(id) >= {self.first}"
        )

    def _visits_query(self, by, columns, **_):
        return self._totals_query(by, columns, "visits")

    def _windows_query(self, by, columns, size, corrects, time_ms):
        return f"""
            SELECT {by}, {{start_ms: start, end_ms: start + {size}, value: {self._row("windows", columns)}}}
            FROM (SELECT *, time - time % {EVERY_MS} - back AS start
                  FROM orders, range(0, {size}, {EVERY_MS}) t(back))
            WHERE id >= {self._since["windows", ""]} AND ({corrects} OR id NOT IN {self._late})
              AND start BETWEEN {self._earliest_ms} AND {time_ms - size - GRACE_MS}
            GROUP BY {by}, start HAVING start > {self._closed_ms - size - GRACE_MS}"""

    def _row(self, step, columns):
        fields = (f"{each} := {COLUMNS[each].format(self._since[step, each])}" for each in columns)
        return f"struct_pack({', '.join(fields)})"


def _text(result):
    return json.dumps(result, sort_keys=True)
