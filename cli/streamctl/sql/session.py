"""A DuckDB database in which topics are tables. A topic is opened when a statement first uses it."""
# When DuckDB reports a missing table, the topic is opened and the statement is retried. That is safe, because
# DuckDB resolves names before it executes anything.

from __future__ import annotations

import re
import shlex
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import astuple, dataclass, field
from itertools import product
from typing import Any, Self

import duckdb
import pyarrow as pa

from streamctl.errors import CommandError, ExitCode, as_command_error, unknown_topic
from streamctl.sql.comparisons import TextUses
from streamctl.sql.conditions import record_filter
from streamctl.sql.local_csv import LocalCsv, is_local_csv
from streamctl.sql.results import Result, Row
from streamctl.sql.statements import is_query, with_tables_renamed, without_ending
from streamkeep.blocking import Client
from streamkeep.datatypes.declarations import declarations_text
from streamkeep.tables import ColumnError, Notice, ScanStats, TopicTable
from streamkeep.tables.topic_table import fields_of, quoted
from streamkeep_common.limits import GIB

_FETCH_ROWS = 2_048
_MISSING_TABLE = re.compile(r"Table with name (.+?) does not exist(!| because schema)")
_SELF_REFERENCE = re.compile(r'Circular reference to CTE "(.+?)"')
"""DuckDB's error for `with orders as (from orders)` while there is no table of that name."""
_MISSING_FILE = re.compile(r'No files found that match the pattern "(.+)"')
_STATUS_COLUMNS = (["Count"], ["Success"])
"""The column names that DuckDB returns for a statement that has no rows to show, such as COPY or SET."""
_SHOW_TABLES = re.compile(r"\s*show\s+(all\s+)?tables\s*;?\s*", re.IGNORECASE)
_EXACT_NUMBER = re.compile(r"U?(TINY|SMALL|BIG|HUGE)INT|U?INTEGER|BIGNUM|DECIMAL\(\d+,\d+\)")
_TOPIC_SCHEMA = "memory.streamkeep_topics"
"""The DuckDB schema that holds a view of each topic in use.

It is last in the search path, so that the user's own tables take precedence.
"""
_BASIC_KINDS = ("text", "null", "integer", "double", "boolean")
_SYSTEM_VIEW_PREFIXES = ("duckdb_", "pg_", "pragma_", "sqlite_")
_NOTHING_IMPLICIT: dict[str, Any] = {
    "autoinstall_known_extensions": False,
    "autoload_known_extensions": False,
    "python_enable_replacements": False,
}


@dataclass(frozen=True, slots=True)
class Options:
    """The limits and options of a SQL `Session`. DuckDB writes its temporary files to `spill_folder`."""

    spill_folder: str
    memory_bytes: int = GIB
    table_options: dict[str, Any] = field(default_factory=dict)
    """Keyword arguments for each TopicTable. By default it has the full types, and a registry that decodes
    its values decodes its keys too.
    """
    is_restricted: bool = False
    """Whether to accept only a single SELECT, and deny it the network and all files but DuckDB's own.
    """
    max_spill_bytes: int = 4 * GIB
    """The limit on the temporary files that DuckDB writes when a query exceeds its memory.

    It applies only if `is_restricted` is set, as it is for queries from the web console.
    """


class Session:
    """Runs SQL statements against the cluster's topics. Use it as a context manager.

    Statements run in one thread, but other threads may call `interrupt` and `stats`. Failures are raised as
    CommandError.
    """

    def __init__(self, client: Client, topics: Sequence[str], options: Options) -> None:
        self._client = client
        self._topics = topics
        self._options = options
        self._tables: list[TopicTable] = []
        self._opened: set[str] = set()
        self._narrow_view: str | None = None
        self._cancel = threading.Event()
        self._database = _connect(options)
        self._warnings: list[str] = []
        self._table_options = _table_options(options.table_options)
        self._text_uses: dict[tuple[str, str, str], tuple[TextUses, Notice]] = {}
        """The text that looks like numbers or times, by topic, column and member, with its warning."""
        self._has_rich_columns = False
        self._statement = ""
        self._csv = LocalCsv(self._database, options.spill_folder, self._cancel, self._warnings.append)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._database.close()

    def interrupt(self) -> None:
        """Make the running statement fail, and make all later reads of topics fail too."""
        self._cancel.set()
        self._database.interrupt()

    def stats(self) -> ScanStats:
        """Return the read statistics, summed over all topics that the session has opened."""
        each = [astuple(table.stats) for table in list(self._tables)]
        return ScanStats(*map(sum, zip(*each, strict=True)))

    def warnings(self) -> list[str]:
        """Return what the user must know about the results that have been read, as sentences."""
        return list(dict.fromkeys(self._warnings))

    def run(self, sql: str, *, as_json: bool = False) -> Iterator[Result]:
        """Run the SQL statements in order, and yield the result of each statement that returns rows.

        Read each result before asking for the next. Each cell is the value as text or, with `as_json`, as
        JSON.
        """
        with self._reporting_errors():
            statements = self._database.extract_statements(sql)
            if not statements:
                raise CommandError("the query is empty", ExitCode.USAGE)
            queries = [is_query(self._database, each) for each in statements]
            if self._options.is_restricted and queries != [True]:
                raise CommandError(
                    "only a single SELECT, PIVOT, DESCRIBE or SUMMARIZE is allowed here", ExitCode.USAGE
                )
            for statement, has_rows in zip(statements, queries, strict=True):
                self._statement = without_ending(statement.query)
                relation = self._bound(self._statement)
                self._warn_of_text(self._statement)
                if has_rows or relation.columns not in _STATUS_COLUMNS:
                    yield self._result(relation, as_json=as_json)

    def _bound(self, sql: str) -> duckdb.DuckDBPyRelation:
        """Return a statement's relation. One that takes a time or a struct for text, as with LIKE, is valid
        only with the basic types, and gets those.
        """
        usual = _table_options(self._options.table_options)
        if self._table_options["types"] != usual["types"]:
            self._close_topics(usual)
        try:
            return self._relation(sql)
        except (duckdb.BinderException, duckdb.ConversionException) as error:
            if not self._has_rich_columns or "Referenced column" in str(error):
                raise
            self._close_topics(usual | {"types": "basic", "key_serializer": None})
            try:
                relation = self._relation(sql)
            except duckdb.Error:
                self._close_topics(usual)
                raise error from None
            self._warnings.append(
                "The query does not fit the columns' full types, so it ran with the basic ones, in which "
                f"times, lists and structs are text and prices are doubles ({str(error).splitlines()[0]})"
            )
            return relation

    def _close_topics(self, table_options: dict[str, Any]) -> None:
        """Drop the topics' views, so that the next statement opens them with these options."""
        self._drop_narrow_view()
        for topic, schema in product(self._opened, (_TOPIC_SCHEMA, "memory.log", "memory.latest")):
            self._database.execute(f"drop view if exists {schema}.{quoted(topic)}")
        self._opened.clear()
        self._text_uses.clear()
        self._table_options, self._has_rich_columns = table_options, False

    def _warn_of_text(self, sql: str) -> None:
        # Another connection, because a statement on this one would end a result that has not been read.
        with self._database.cursor() as parser:
            for uses, notice in self._text_uses.values():
                if uses.is_compared(parser, sql):
                    self._warn(notice)

    def _warn(self, notice: Notice) -> None:
        self._warnings.append(self._sentence(notice))

    def _sentence(self, notice: Notice) -> str:
        text = notice.problem[0].upper() + notice.problem[1:]
        if not notice.columns:
            return f"{text}."
        declared = declarations_text(notice.columns)
        if self._options.is_restricted:
            nulls = ', and select "Read values that do not fit as NULL"' if notice.needs_nulls else ""
            return f'{text}. Declare {declared} under "Column types"{nulls}.'
        return f"{text}. Use --columns {shlex.quote(declared)}{' --on-error null' * notice.needs_nulls}."

    def _relation(self, sql: str) -> duckdb.DuckDBPyRelation:
        self._drop_narrow_view()
        if not self._options.is_restricted:
            _extend_search_path(self._database)
            sql = with_tables_renamed(self._database, sql, self._is_csv_file, self._csv.converted)
        if _SHOW_TABLES.fullmatch(sql):
            return self._database.sql("select unnest(?::varchar[]) as name", params=[list(self._topics)])
        for topic in self._opened:
            self._check_case(topic, sql)
        for topic in self._hidden_topics(sql):
            if topic not in self._opened and (relation := self._open(topic, sql)) is not None:
                return relation
        while True:
            try:
                return self._database.sql(sql)
            except (duckdb.CatalogException, duckdb.BinderException) as error:
                missing = self._missing_topic(str(error))
                if missing is None or missing in self._opened:
                    raise
                if (relation := self._open(missing, sql)) is not None:
                    return relation
            except duckdb.IOException as error:
                if (file := _MISSING_FILE.search(str(error))) and file[1] in self._topics:
                    raise _needs_quotes(file[1]) from error
                raise

    def _missing_topic(self, message: str) -> str | None:
        """Return the topic that DuckDB's error message misses as a table, or None for any other error."""
        if missing := _MISSING_TABLE.search(message):
            return self._topic_named(missing[1].strip('"'), is_qualified=missing[2] != "!")
        if (own := _SELF_REFERENCE.search(message)) and own[1].lower() in map(str.lower, self._topics):
            return self._topic_named(own[1], is_qualified=False)
        return None

    def _is_csv_file(self, name: str) -> bool:
        return is_local_csv(name) and name.lower() not in map(str.lower, self._topics)

    def _hidden_topics(self, sql: str) -> Iterator[str]:
        """Yield the topics in `sql` whose names DuckDB would mistake for a file or a system view.

        Examples are "orders.json" and pg_class.
        """
        lowered = sql.lower()
        for topic in self._topics:
            name = topic.lower()
            if "." in name or name.startswith(_SYSTEM_VIEW_PREFIXES):
                pattern = re.escape(quoted(name)) if "." in name else _word(name)
                if name in lowered and (found := re.search(pattern, sql, re.IGNORECASE)):
                    yield self._topic_named(found[0].strip('"'), is_qualified=False)

    def _topic_named(self, name: str, *, is_qualified: bool) -> str:
        matches = [topic for topic in self._topics if topic.lower() == name.lower()]
        if not matches or (len(matches) > 1 and name not in matches):
            raise unknown_topic(name, self._topics)
        if is_qualified:
            raise _needs_quotes(name)
        return name if name in matches else matches[0]

    def _check_case(self, topic: str, sql: str) -> None:
        for other in self._topics:
            if other != topic and other.lower() == topic.lower() and re.search(_word(other), sql):
                raise CommandError(
                    f"SQL ignores case, so one query cannot use both {topic} and {other}; these topic "
                    "names differ only in case, so query them separately"
                )

    def _open(self, topic: str, sql: str) -> duckdb.DuckDBPyRelation | None:
        """Create the views through which the statement `sql` reads `topic`.

        Return the statement's DuckDB relation if this method has already built it, or else None.
        """
        # If the statement selects few records, first try to infer the columns from just those. Otherwise, or
        # if the statement then fails to bind, sample the whole topic.
        self._check_case(topic, sql)
        table = self._table(topic, expected_filter=record_filter(self._database, sql, topic))
        if table.is_narrow:
            self._create_view(_TOPIC_SCHEMA, topic, table)
            self._narrow_view = topic
            with suppress(duckdb.BinderException):
                return self._database.sql(sql)
            self._drop_narrow_view()
            table = self._table(topic)
        self._create_views(topic, table)
        return None

    def _table(self, topic: str, **options: Any) -> TopicTable:
        options |= self._table_options
        table = TopicTable(self._client, topic, cancel=self._cancel, on_notice=self._warn, **options)
        self._tables.append(table)
        self._text_uses = {key: each for key, each in self._text_uses.items() if key[0] != topic}
        for column, details in fields_of(table).items():
            is_rich = details.origin != "declared" and details.type.kind not in _BASIC_KINDS
            self._has_rich_columns |= is_rich and options["types"] == "full"
            for name, notice, is_code in details.lookalikes:
                uses = TextUses(column if name == details.name else name, is_code=is_code)
                self._text_uses[topic, column, name] = uses, notice
        return table

    def _drop_narrow_view(self) -> None:
        if self._narrow_view is not None:
            self._database.execute(f"drop view {_TOPIC_SCHEMA}.{quoted(self._narrow_view)}")
            self._narrow_view = None

    def _create_views(self, topic: str, table: TopicTable) -> None:
        """Create the views NAME, log.NAME and latest.NAME of a topic."""
        self._opened.add(topic)
        self._create_view(_TOPIC_SCHEMA, topic, table)
        self._create_view("memory.log", topic, table, latest=False)
        self._create_view("memory.latest", topic, table, latest=True)

    def _create_view(self, schema: str, topic: str, table: TopicTable, *, latest: bool | None = None) -> None:
        source = f"{topic} ({schema})"
        table.register(self._database, source, latest=latest)
        self._database.execute(f"create view {schema}.{quoted(topic)} as from {quoted(source)}")

    def _result(self, relation: duckdb.DuckDBPyRelation, *, as_json: bool) -> Result:
        """Return a relation's result. DuckDB formats the values, so that no digits are lost."""
        types = list(map(str, relation.types))
        is_numeric = [each in ("FLOAT", "DOUBLE") or bool(_EXACT_NUMBER.fullmatch(each)) for each in types]
        cells = (
            f"to_json(#{number})::varchar"
            if as_json and not _EXACT_NUMBER.fullmatch(each)
            else f"#{number}::varchar"
            for number, each in enumerate(types, 1)
        )
        return Result(relation.columns, types, is_numeric, self._chunks(relation.project(", ".join(cells))))

    def _chunks(self, relation: duckdb.DuckDBPyRelation) -> Iterator[Sequence[Row]]:
        with self._reporting_errors(), relation.to_arrow_reader(_FETCH_ROWS) as reader:
            for batch in reader:
                yield list(zip(*(column.to_pylist() for column in batch.columns), strict=True))

    @contextmanager
    def _reporting_errors(self) -> Iterator[None]:
        """Convert DuckDB's errors to CommandError.

        If reading a topic failed, the original exception is reported instead, because DuckDB keeps only its
        text.
        """
        try:
            yield
        except (duckdb.Error, OSError, pa.ArrowException) as error:
            failure = next((table.failure for table in self._tables if table.failure), None)
            if isinstance(failure, ColumnError):
                raise CommandError(self._column_error_text(failure)) from failure
            if failure is not None:
                raise as_command_error(failure) from failure
            is_usage = isinstance(error, duckdb.ParserException | duckdb.BinderException)
            message = "\n".join([str(error), *self._advice(error)])
            raise CommandError(message, ExitCode.USAGE if is_usage else ExitCode.FAILED) from error

    def _advice(self, error: Exception) -> list[str]:
        """Return the sentences that explain an error which the columns' types may have caused."""
        if isinstance(error, duckdb.BinderException) and "VARCHAR" in str(error):
            uses = self._text_uses.values()
            return [self._sentence(notice) for each, notice in uses if each.is_mentioned(self._statement)]
        if "Conversion Error" in str(error) and self._has_rich_columns:
            how = (
                'declare NAME=text under "Column types"'
                if self._options.is_restricted
                else "use --types basic"
            )
            return [f"To read a column of times, UUIDs or structs as text, {how}."]
        return []

    def _column_error_text(self, error: ColumnError) -> str:
        declared = declarations_text({error.field: error.fitting_type})
        if self._options.is_restricted:
            declare = f'declare {declared} under "Column types", ' if error.field else ""
            return (
                f'{error.problem}; {declare}select "Read values that do not fit as NULL", or use the column '
                "_value, which has the whole record, as in try(_value->>'name')"
            )
        declare = f"--columns {shlex.quote(declared)} to keep such values, or " if error.field else ""
        return f"{error.problem}; use {declare}--on-error null to read them as NULL"


def _table_options(given: dict[str, Any]) -> dict[str, Any]:
    options = {"types": "full"} | given
    if options["types"] == "full" and (for_keys := getattr(given.get("value_serializer"), "for_keys", None)):
        options.setdefault("key_serializer", for_keys())
    return options


def _word(name: str) -> str:
    """Return a pattern that matches a name unless it is part of a longer one."""
    return rf"(?<![\w-]){re.escape(name)}(?![\w-])"


def _needs_quotes(topic: str) -> CommandError:
    return CommandError(f"a topic name with a dot needs double quotes: {quoted(topic)}", ExitCode.USAGE)


def _extend_search_path(database: duckdb.DuckDBPyConnection) -> None:
    """Append the schema with the topics' views to DuckDB's search path, unless it is already there.

    A USE statement resets that path.
    """
    ((path,),) = database.execute("select current_setting('search_path')").fetchall()
    if _TOPIC_SCHEMA not in path:
        database.execute("set search_path = ?", [f"{path or 'memory.main'},{_TOPIC_SCHEMA}"])


def _connect(options: Options) -> duckdb.DuckDBPyConnection:
    config = {"temp_directory": options.spill_folder, "memory_limit": f"{options.memory_bytes}B"}
    if options.is_restricted:  # From the start, because each thread's stack counts against the memory limit.
        config["threads"] = "2"
    database = duckdb.connect(config=_NOTHING_IMPLICIT | config)
    database.execute(f"create schema log; create schema latest; create schema {_TOPIC_SCHEMA}")
    _extend_search_path(database)
    database.execute("set timezone = 'UTC'; set enable_progress_bar = false")
    if options.is_restricted:
        database.execute(
            f"set max_temp_directory_size = '{options.max_spill_bytes}B'; "
            "set allow_persistent_secrets = false; set allow_community_extensions = false; "
            "set enable_external_access = false; set lock_configuration = true"
        )
    return database
