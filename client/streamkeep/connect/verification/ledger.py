"""Keeps a digest of each row of a table and of each key of its topics, and finds those that differ.

The digests are kept in a temporary SQLite file, so memory does not grow with the table.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator
from struct import pack
from typing import Literal, NamedTuple, TypeAlias

Digest: TypeAlias = bytes
"""The concatenated 64-bit hashes of a row's fields. They are comparable only within one process."""
Kind: TypeAlias = Literal["missing", "stale", "extra"]

ANY = object()
"""A placeholder for a column that a record does not set. It matches any value in the table."""
_HASH_BYTES = 8
_ANY_HASH = bytes(_HASH_BYTES)

_SCHEMA = """
pragma cache_size = -32000;
create table table_rows (key blob primary key, digest blob) without rowid;
create table topic_rows (key blob primary key, digest blob, partition text, time_ms int) without rowid;
create table later_records (key blob, digest blob, primary key (key, digest)) without rowid;
create table older_forms (key blob, digest blob, primary key (key, digest)) without rowid;
"""
# A key is in several partitions only after partitions were added. Then the newest record counts.
_APPLY = """
insert into topic_rows values (?, ?, ?, ?) on conflict do update
set digest = excluded.digest, partition = excluded.partition, time_ms = excluded.time_ms
where excluded.partition = partition or excluded.time_ms >= time_ms
"""
_MISMATCHES = """
with pairs(key, in_table, in_topic) as (
    select key, t.digest, coalesce(r.digest, x'') from table_rows t left join topic_rows r using (key)
    union all
    select key, x'', digest from topic_rows r where not exists (select 1 from table_rows where key = r.key)
)
select key, in_table, in_topic, (select max(agrees(in_table, digest)) from later_records where key = p.key)
from pairs p where in_table <> in_topic and not agrees(in_table, in_topic)
"""

DELETED: Digest = b""
UNREADABLE: Digest = b"?"
"""The digest given to a record that cannot be read or converted to a row. It matches no row."""


class Mismatch(NamedTuple):
    key: bytes
    in_table: bool
    in_topic: bool
    is_settled: bool
    """Whether the mismatch is certain. False if the key has records that are newer than the table snapshot.
    """

    def kind(self, *, table_is_copy: bool) -> Kind:
        """Classify the mismatch: the key is "missing" from the copy, "extra" in the copy, or "stale" there.

        The copy is the table if `table_is_copy` is true, and otherwise the topic.
        """
        if self.in_table and self.in_topic:
            return "stale"
        return "extra" if self.in_table == table_is_copy else "missing"


def digest(fields: Iterable[object]) -> Digest:
    """Hash the canonical values of a row. Two values count as equal if they have the same `repr`."""
    hashes = [0 if each is ANY else hash(repr(each)) for each in fields]
    return pack(f"{len(hashes)}q", *hashes)


def agrees(in_table: Digest, in_topic: Digest) -> bool:
    return len(in_table) == len(in_topic) and all(
        in_topic[at : at + _HASH_BYTES] in (_ANY_HASH, in_table[at : at + _HASH_BYTES])
        for at in range(0, len(in_table), _HASH_BYTES)
    )


class Ledger:
    """A temporary SQLite database of row hashes by key, used to compare a table with a topic."""

    def __init__(self) -> None:
        self._database = sqlite3.connect("")  # Without a name, SQLite deletes the file when it is closed.
        self._database.create_function("agrees", 2, agrees, deterministic=True)
        self._database.executescript(_SCHEMA)

    def close(self) -> None:
        self._database.close()

    def add_rows(self, rows: Iterable[tuple[bytes, Digest]]) -> None:
        self._database.executemany("replace into table_rows values (?, ?)", rows)

    def add_records(self, records: Iterable[tuple[bytes, Digest, str, int]]) -> None:
        """Add topic records that the table snapshot should already reflect. Pass each partition's records in
        offset order, as (key, row hash, partition, timestamp).
        """
        self._database.executemany(_APPLY, records)

    def add_later_records(self, records: Iterable[tuple[bytes, Digest]]) -> None:
        """Store the keys and hashes of records that may have been produced after the table was read."""
        self._database.executemany("insert or ignore into later_records values (?, ?)", records)

    def has_row(self, key: bytes, expected: Digest) -> bool:
        """Return whether the table agrees with a record's hash."""
        row = self._database.execute("select digest from table_rows where key = ?", [key]).fetchone()
        return agrees(row[0] if row else DELETED, expected)

    def add_older_forms(self, records: Iterable[tuple[bytes, Digest]]) -> None:
        """Note the records that match their rows only without the changes of their newest schema."""
        self._database.executemany("insert or ignore into older_forms values (?, ?)", records)

    def count_older_forms(self) -> int:
        """Return how many of those records are the last of their key."""
        query = "select count(*) from older_forms join topic_rows using (key, digest)"
        return int(self._database.execute(query).fetchone()[0])

    def mismatches(self) -> Iterator[Mismatch]:
        """Yield the keys for which the table and the topic disagree."""
        # A row agrees if it matches the key's latest record when the table was read, or any newer record.
        for key, in_table, in_topic, matches_later in self._database.execute(_MISMATCHES):
            if not matches_later:
                yield Mismatch(key, in_table != DELETED, in_topic != DELETED, matches_later is None)
