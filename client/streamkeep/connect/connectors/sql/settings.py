"""The settings of the `sql` sink."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Annotated, Literal

from msgspec import Meta

from streamkeep.connect import Secret
from streamkeep.connect.schemas import RegistrySettings
from streamkeep.connect.second_copies import OnSecondCopy
from streamkeep.datatypes.times import check_formats


@dataclass
class Settings(RegistrySettings):
    url: Secret
    """`postgresql://user:password@host/database`, the same with `mysql` or `mariadb`, `sqlite:///file.db`,
    or another SQLAlchemy URL."""
    table: str = "{topic}"
    """The name of the table to write to. `{topic}` stands for the topic's name, and `{table}` for the part
    after its last dot. In both, `.` and `-` become `_`. Topics that would share a table in this way are
    refused; to merge them, use a name without placeholders or a `route` transform."""
    schema: str | None = None
    """The database schema that holds the tables. The default is the connection's default schema."""
    mode: Literal["upsert", "insert"] = "upsert"
    """`upsert` keeps one row per key, and deletes it on a tombstone. `insert` appends rows, and skips
    tombstones."""
    on_second_copy: OnSecondCopy = field(default="stop", kw_only=True)
    """With `insert`: what to do when the `postgres` source copies a table again, or after a reset or a new
    name, if the table has rows: stop, or write them again."""
    key: list[str] | dict[str, list[str]] = field(default_factory=list)
    """The key columns: one list for all tables, or a list for each table name. The default is the table's
    primary key or, without one, its only `UNIQUE NULLS NOT DISTINCT` index."""
    key_format: Literal["auto", "plain", "json", "value", "object"] = "auto"
    """How record keys are encoded if the table has one key column. `plain` accepts `abc` or `{"id": "abc"}`.
    `json` accepts `"abc"` or `{"id": "abc"}`. `object` accepts only `{"id": "abc"}`. With `value`, the whole
    key is stored, even if it is an object. `auto` is `plain`, but removes quotes that are known to be JSON's,
    and refuses others.
    """
    auto_create: bool = False
    """Create missing tables and add missing columns, with the types that the records publish or show."""
    ignore_unknown_fields: bool = False
    """Drop fields that have no column, instead of rejecting the record."""
    rounded_columns: list[str] = field(default_factory=list, kw_only=True)
    """The columns in which the database may round values, instead of the sink rejecting them."""
    offsets_table: str = "streamkeep_offsets"
    """The table for the sink's offsets, created if it is missing. Connectors can share it."""
    time_format: str | dict[str, str] | None = None
    """The format of times that are neither ISO 8601 nor epoch milliseconds: a unit such as `seconds`, or a
    `strptime` format. Give one for all date and timestamp columns, or a table of formats by column."""
    binary_format: dict[str, Literal["base64", "text"]] = field(default_factory=dict)
    """MySQL and MariaDB: whether a binary column's strings are decoded or stored as they are, by column. The
    default is `base64`, but `text` for a key column of any type except `BLOB`."""
    timestamp_zone: Literal["utc", "server"] | None = None
    """MySQL and MariaDB: with `utc`, the default, a `TIMESTAMP` column gets the record's instant. With
    `server`, the server takes the time in UTC for its local time. Required for a `TIMESTAMP` in a table's
    key, unless the server's zone is UTC."""
    timeout_s: Annotated[int, Meta(ge=1, le=86_400)] = 120
    """PostgreSQL, MySQL and MariaDB: how long the server may be silent before the sink connects again. Keep
    it above the 60 s for which a statement waits for a lock. Creating or altering a table has no limit,
    except with the driver mysqlclient, which `mysql+pymysql://` avoids."""

    def __post_init__(self) -> None:
        check_formats(self.time_format)
        if not re.fullmatch(r"[^{}]+", self.table_of("topic")):
            raise ValueError(
                "table: must be a non-empty name, in which the only placeholders allowed are {topic} "
                "and {table}"
            )

    def table_of(self, topic: str) -> str:
        parts = topic.replace("-", "_").split(".")
        return self.table.replace("{topic}", "_".join(parts)).replace("{table}", parts[-1])

    def shared_tables(self, topics: Iterable[str], *, ignores_case: bool) -> dict[str, list[str]]:
        """Return the tables that placeholders give to more than one of these topics, with those topics."""
        by_table: dict[str, list[str]] = defaultdict(list)
        for topic in sorted(set(topics)) if "{" in self.table else ():
            by_table[self.table_of(topic).lower() if ignores_case else self.table_of(topic)].append(topic)
        return {table: own for table, own in by_table.items() if len(own) > 1}

    def key_of(self, table: str) -> tuple[str, ...]:
        return tuple(self.key.get(table, ()) if isinstance(self.key, dict) else self.key)
