"""A DuckDB database in which topics are tables. A topic is opened when a statement first uses it."""
# When DuckDB reports a missing table, the topic is opened and the statement is retried. That is safe, because
# DuckDB resolves names before it executes anything.

from __future__ import annotations

import re
import threading
from collections import deque
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import astuple, dataclass, field, replace
from functools import partial
from itertools import chain, islice
from typing import Any, Self

import duckdb
import pyarrow as pa

from streamctl.errors import CommandError, ExitCode, as_command_error, unknown_topic
from streamctl.sql.advice import column_error_text, notice_text
from streamctl.sql.binary_output import binary_notices
from streamctl.sql.coercions import Coerced, coercions_of
from streamctl.sql.comparisons import TextUses
from streamctl.sql.conditions import Node, record_filter
from streamctl.sql.local_csv import LocalCsv, is_local_csv
from streamctl.sql.missing_fields import (
    missing_field_advice,
    names_read_as_functions,
    names_read_in_another_case,
    unknown_type_advice,
)
from streamctl.sql.results import Result, Row
from streamctl.sql.statements import is_query, with_tables_renamed, without_ending
from streamctl.sql.stored_text import Fields, is_among, reads_converted_text, with_stored_text
from streamkeep.blocking import Client
from streamkeep.connect.connectors.files.reading.csv_options import TotalRow
from streamkeep.datatypes.values import excerpt
from streamkeep.tables import ColumnError, Notice, ScanStats, TopicTable
from streamkeep.tables.columns import RECORD_TYPE
from streamkeep.tables.topic_table import (
    aliases_of,
    fields_of,
    formats_of,
    quoted,
    report_unfinished,
    with_hints,
    with_record_type,
    with_text,
)
from streamkeep_common.limits import GIB, MIB

HELD_BYTES = 64 * MIB
_FETCH_ROWS = 2_048
_MISSING_TABLE = re.compile(r"Table with name (.+?) does not exist(!| because schema)")
_SELF_REFERENCE = re.compile(r'Circular reference to CTE "(.+?)"')
"""DuckDB's error for `with orders as (from orders)` while there is no table of that name."""
_MISSING_FILE = re.compile(r'No files found that match the pattern "(.+)"')
_STATUS_COLUMNS = (["Count"], ["Success"])
"""The column names that DuckDB returns for a statement that has no rows to show, such as COPY or SET."""
_SHOW_TABLES = re.compile(r"\s*show\s+(all\s+)?tables\s*;?\s*", re.IGNORECASE)
_EXACT_NUMBER = re.compile(r"U?(TINY|SMALL|BIG|HUGE)INT|U?INTEGER|BIGNUM|DECIMAL\(\d+,\d+\)")
_STRING = re.compile(r"'[^']*'")
_NESTED = re.compile(r"(STRUCT|MAP)\(|.*\]$", re.DOTALL)
_PLAIN = re.compile(rf"VARCHAR|BOOLEAN|FLOAT|DOUBLE|{_EXACT_NUMBER.pattern}")
_TOPIC_SCHEMA = "memory.streamkeep_topics"
"""The DuckDB schema that holds a view of each topic in use.

It is last in the search path, so that the user's own tables take precedence.
"""
_TYPE_ERROR = re.compile(
    r"(?s)(Binder|Conversion) Error(?!: Referenced column).*?"
    r"(?i:date|time|interval|uuid|int128|decimal|blob|struct|map|slice|\[\])"
)
"""Matches DuckDB's errors that a column's type may have caused where text would not have."""
_TEXT_ERROR = re.compile(r"(?s)(Binder|Conversion) Error.*?(VARCHAR|string)")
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
    held_bytes: int = 0
    """How much of a result with times or nested values is computed before its first rows are returned. Until
    then, the statement can start over if a value does not have its inferred type.
    """
    total_row: TotalRow = None
    """Whether a local CSV file's last row is left out or read if it looks like a total. None fails."""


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
        self._opened: dict[str, TopicTable] = {}
        self._in_views: dict[str, TopicTable] = {}
        """The table that each topic's views read at present, in which some columns may be text."""
        self._as_text: Collection[str] = ()
        """The columns that the current statement reads as text, because it fails with their types."""
        self._needs_hints = False
        """Whether the current statement fails unless the columns that it names have their hinted types."""
        self._aliases: set[str] = set()
        """The fields' earlier names, and RECORD_TYPE, which are columns only if the statement needs them."""
        self._narrow_view: str | None = None
        self._cancel = threading.Event()
        self._database = _connect(options)
        self._warnings: list[str] = []
        self._table_options = _table_options(options.table_options)
        self._text_uses: dict[tuple[str, str, str], TextUses] = {}
        """The uses of text that looks like numbers or times, by topic, column and member."""
        self._statement = ""
        self._bound = ""
        """The current statement as DuckDB has got it."""
        self._coerced = Coerced()
        """The columns that DuckDB converts in that statement, without being asked."""
        self._misread: list[Notice] = []
        """The warnings about names in that statement that do not read the fields of those names."""
        self._failures: list[Exception] = []
        """The errors of the tables that have been reported."""
        self._csv = LocalCsv(options.spill_folder, self._cancel, self._warnings.append, options.total_row)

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
        each = {id(table.stats): astuple(table.stats) for table in list(self._tables)}
        return ScanStats(*map(sum, zip(*each.values(), strict=True)))

    def warnings(self) -> list[str]:
        """Return what the user must know about the results that have been read, as sentences."""
        for table in self._tables:
            report_unfinished(table)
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
                self._use_aliases(set())
                result = self._start_with_hints(has_rows=has_rows, as_json=as_json)
                for notice in self._misread:
                    self._warn(notice)
                self._warn_of_text()
                self._warn_of_aliases()
                if result is not None:
                    yield result

    def _start_with_hints(self, *, has_rows: bool, as_json: bool) -> Result | None:
        """Start the statement, and again with the hinted types if it cannot compute with text."""
        self._needs_hints = False
        try:
            return self._start(has_rows=has_rows, as_json=as_json)
        except CommandError as error:
            self._needs_hints = True
            if not (_TEXT_ERROR.search(error.message) and any(map(self._hinted, self._in_views.values()))):
                raise
        return self._start(has_rows=has_rows, as_json=as_json)

    def _hinted(self, table: TopicTable) -> list[str]:
        """Return the columns with hints whose text would fail the statement, or be ordered by its letters."""
        fields = {name: it for name, it in fields_of(table).items() if it.hint}
        return [
            name
            for name, it in fields.items()
            if (self._needs_hints and re.search(_word(name), self._statement, re.IGNORECASE))
            or any(
                TextUses(part.name, is_code=True).is_compared(self._database, self._statement)
                for part in it.lookalikes
            )
        ]

    def _start(self, as_text: Collection[str] = (), *, has_rows: bool, as_json: bool) -> Result | None:
        """Run the statement up to its first rows.

        If it fails because it takes a time or a struct for text where `_value` is out of reach, it is tried
        again with such columns as text.
        """
        self._as_text = as_text
        try:
            return self._first_rows(has_rows=has_rows, as_json=as_json)
        except CommandError as error:
            for names in self._text_candidates(error):
                cause = str(error.__cause__).splitlines()[0].removesuffix(".")
                with suppress(CommandError):
                    result = self._start(names, has_rows=has_rows, as_json=as_json)
                    self._warn(Notice(f"the query read {', '.join(names)} as text, because of this: {cause}"))
                    return result
            raise

    def _text_candidates(self, error: CommandError) -> list[list[str]]:
        """Return the sets of columns with which, as text, a statement may not have had this error."""
        rich = {
            name: it
            for table in self._in_views.values()
            for name, it in fields_of(table).items()
            if it.as_text
        }
        rich.pop("_key", None)
        if self._as_text or isinstance(error.__cause__, ColumnError) or not _TYPE_ERROR.search(error.message):
            return []
        named = [name for name in rich if re.search(_word(name), self._statement, re.IGNORECASE)]
        return [[name] for name in named] + ([named] if len(named) > 1 else [])

    def _first_rows(self, *, has_rows: bool, as_json: bool) -> Result | None:
        with self._reporting_errors():
            for topic, table in self._opened.items():
                self._create_views(topic, table)
            relation = self._relation(self._statement)
            if not has_rows and relation.columns in _STATUS_COLUMNS:
                return None
            result = self._result(relation, as_json=as_json)
            chunks = _started(result.chunks)
            for notice in binary_notices(relation) if as_json else ():
                self._warn(notice)
            return replace(result, chunks=chunks)

    def _warn_of_aliases(self) -> None:
        """A subquery takes a name that its own table lacks from the outer query, without an error."""
        names = _STRING.sub("", self._statement)
        for topic, table in self._in_views.items():
            for old, new in aliases_of(table).items():
                has_old, has_new = (re.search(_word(it), names, re.IGNORECASE) for it in (old, new))
                if has_old and not has_new and old not in self._aliases:
                    self._warnings.append(
                        f"In this query, {excerpt(old)} is not the field of topic {topic}, which is now "
                        f"named {excerpt(new)}."
                    )

    def _warn_of_text(self) -> None:
        # Another connection, because a statement on this one would end a result that has not been read.
        with self._database.cursor() as parser:
            for uses, notice in self._current_text_uses():
                if uses.is_compared(parser, self._statement):
                    self._warn(notice)
            self._warn_of_converted_text(parser)
            self._csv.warn_of_unions(self._statement, self._coerced.combined)
            for table in self._in_views.values():
                for name, details in fields_of(table).items():
                    is_base64 = details.type.kind == "binary" and details.as_text and name != "_key"
                    uses = TextUses(name, is_code=False)
                    if is_base64 and uses.is_compared_with_string(parser, self._statement):
                        self._warnings.append(
                            f"The query compares the bytes of {name} with a string, which is not read as "
                            "base64. Write from_base64('...') for base64, or encode('...') for text."
                        )

    def _warn_of_converted_text(self, parser: duckdb.DuckDBPyConnection) -> None:
        rich = [
            (name, it)
            for table in self._in_views.values()
            for name, it in fields_of(table).items()
            if it.as_text
        ]
        for name, details in rich:
            uses = self._text_uses.setdefault(("", name, ""), TextUses(name, is_code=False))
            if name != "_key" and (
                reads_converted_text(parser, self._bound, uses, details.type)
                or is_among(self._coerced, uses, details.type)
            ):
                stored = "_value->>'" + details.name.replace("'", "''") + "'"
                self._warnings.append(
                    f"The query takes {excerpt(name)} for text, and gets DuckDB's text of its type, which "
                    f"may differ from the record's. The record's own text is {stored}."
                )

    def _current_text_uses(self) -> Iterator[tuple[TextUses, Notice]]:
        for topic, table in self._in_views.items():
            for column, details in fields_of(table).items():
                for name, notice, is_code in details.lookalikes:
                    others = () if name == details.name else fields_of(table).keys() - {column, "_value"}
                    uses = TextUses(
                        column if name == details.name else name, is_code=is_code, other_columns=others
                    )
                    yield self._text_uses.setdefault((topic, column, name), uses), notice

    def _warn(self, notice: Notice) -> None:
        self._warnings.append(notice_text(notice, is_console=self._options.is_restricted))

    def _relation(self, sql: str) -> duckdb.DuckDBPyRelation:
        self._drop_narrow_view()
        if not self._options.is_restricted:
            _extend_search_path(self._database)
            convert = partial(self._csv.converted, statement=sql)
            sql = with_tables_renamed(self._database, sql, self._is_csv_file, convert)
        if _SHOW_TABLES.fullmatch(sql):
            return self._database.sql("select unnest(?::varchar[]) as name", params=[list(self._topics)])
        for topic in self._opened:
            self._check_case(topic, sql)
        for topic in self._hidden_topics(sql):
            if topic not in self._opened and (relation := self._open(topic, sql)) is not None:
                return relation
        while True:
            try:
                return self._bind(sql)
            except (duckdb.CatalogException, duckdb.BinderException) as error:
                missing = self._missing_topic(str(error))
                if missing is None or missing in self._opened:
                    if not self._use_aliases(self._aliases | self._aliases_in(str(error))):
                        raise
                elif (relation := self._open(missing, sql)) is not None:
                    return relation
            except duckdb.IOException as error:
                if (file := _MISSING_FILE.search(str(error))) and file[1] in self._topics:
                    raise _needs_quotes(file[1]) from error
                raise

    def _aliases_in(self, message: str) -> set[str]:
        """Return the earlier names of fields, and RECORD_TYPE, that DuckDB's error misses as columns."""
        problem = message.partition("\n")[0].lower()
        aliases = chain.from_iterable(map(aliases_of, self._opened.values()))
        missed = {each for each in (*aliases, RECORD_TYPE) if quoted(each.lower()) in problem}
        if RECORD_TYPE in missed and not all(formats_of(it).has_record_types for it in self._opened.values()):
            raise CommandError(
                f"the column {RECORD_TYPE} needs a schema registry; give --schema-registry URL",
                ExitCode.USAGE,
            )
        return missed

    def _use_aliases(self, aliases: set[str]) -> bool:
        """Give the topics' views these further columns. Return whether that is a change."""
        if aliases == self._aliases:
            return False
        self._aliases = aliases
        for topic, table in self._opened.items():
            del self._in_views[topic]
            self._create_views(topic, table)
        return True

    def _bind(self, sql: str) -> duckdb.DuckDBPyRelation:
        self._bound = sql
        if any(it.as_text for table in self._in_views.values() for it in fields_of(table).values()):
            is_lenient = self._table_options.get("on_error") == "null"
            self._bound = with_stored_text(self._database, sql, self._topic_fields, is_lenient=is_lenient)
        self._coerced = coercions_of(self._database, self._bound)
        self._misread = list(names_read_as_functions(self._database, self._bound)) if self._in_views else []
        for table in self._in_views.values():
            self._misread += names_read_in_another_case(self._database, sql, fields_of(table))
        return self._database.sql(self._bound)

    def _topic_fields(self, table: Node) -> Fields | None:
        """Return the fields of a table in a syntax tree, if it is a topic that has been opened."""
        name, schema = table["table_name"].lower(), table.get("schema_name", "").lower()
        found = next((each for topic, each in self._in_views.items() if topic.lower() == name), None)
        if found is None or schema not in ("", "log", "latest"):
            return None
        hiding = (
            "from information_schema.tables where lower(table_name) = ? "
            "and table_schema not in ('log', 'latest', 'streamkeep_topics')"
        )
        return fields_of(found) if schema or not self._database.execute(hiding, [name]).fetchall() else None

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
            self._create_view(_TOPIC_SCHEMA, topic, self._for_statement(topic, table))
            self._narrow_view = topic
            with suppress(duckdb.BinderException):
                return self._bind(sql)
            self._drop_narrow_view()
            table = self._table(topic)
        self._create_views(topic, table)
        return None

    def _table(self, topic: str, **options: Any) -> TopicTable:
        options |= self._table_options
        table = TopicTable(self._client, topic, cancel=self._cancel, on_notice=self._warn, **options)
        self._tables.append(table)
        return table

    def _drop_narrow_view(self) -> None:
        if self._narrow_view is not None:
            self._database.execute(f"drop view {_TOPIC_SCHEMA}.{quoted(self._narrow_view)}")
            del self._in_views[self._narrow_view]
            self._narrow_view = None

    def _for_statement(self, topic: str, table: TopicTable) -> TopicTable:
        """Return the table with the types that the current statement needs."""
        if names := self._hinted(table):
            self._tables.append(table := with_hints(table, names, may_be_narrow=True))
        if names := [name for name, it in fields_of(table).items() if it.as_text and name in self._as_text]:
            self._tables.append(table := with_text(table, names))
        if RECORD_TYPE in self._aliases:
            self._tables.append(table := with_record_type(table))
        self._in_views[topic] = table
        return table

    def _create_views(self, topic: str, table: TopicTable) -> None:
        """Create the views NAME, log.NAME and latest.NAME of a topic."""
        self._opened[topic], before = table, self._in_views.get(topic)
        table = self._for_statement(topic, table)
        if table is before:
            return
        self._create_view(_TOPIC_SCHEMA, topic, table)
        self._create_view("memory.log", topic, table, latest=False)
        self._create_view("memory.latest", topic, table, latest=True)

    def _create_view(self, schema: str, topic: str, table: TopicTable, *, latest: bool | None = None) -> None:
        source = f"{topic} ({schema})"
        table.register(self._database, source, latest=latest)
        aliases = aliases_of(table).items()
        more = "".join(f", {quoted(name)} as {quoted(old)}" for old, name in aliases if old in self._aliases)
        self._database.execute(
            f"create or replace view {schema}.{quoted(topic)} as from {quoted(source)} select *{more}"
        )

    def _result(self, relation: duckdb.DuckDBPyRelation, *, as_json: bool) -> Result:
        """Return a relation's result. DuckDB formats the values, so that no digits are lost. Nested ones
        are JSON in every format.
        """
        types = list(map(str, relation.types))
        is_numeric = [each in ("FLOAT", "DOUBLE") or bool(_EXACT_NUMBER.fullmatch(each)) for each in types]
        cells = (
            f"to_json(#{number})::varchar"
            if (as_json and not _EXACT_NUMBER.fullmatch(each)) or _NESTED.match(each)
            else f"#{number}::varchar"
            for number, each in enumerate(types, 1)
        )
        fields = (it for table in self._in_views.values() for it in fields_of(table).values())
        may_misfit = any(it.as_text and it.depends_on_sample for it in fields)
        held_bytes = self._options.held_bytes if may_misfit and not all(map(_PLAIN.fullmatch, types)) else 0
        chunks = self._chunks(relation.project(", ".join(cells)), held_bytes)
        return Result(relation.columns, types, is_numeric, chunks)

    def _chunks(self, relation: duckdb.DuckDBPyRelation, held_bytes: int) -> Iterator[Sequence[Row]]:
        with self._reporting_errors(), relation.to_arrow_reader(_FETCH_ROWS) as reader:
            for batch in _held_back(iter(reader), held_bytes):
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
            new = [it.failure for it in self._tables if it.failure and it.failure not in self._failures]
            self._failures += new
            failure = next(iter(new), None)
            if isinstance(failure, ColumnError):
                raise CommandError(
                    column_error_text(failure, is_console=self._options.is_restricted)
                ) from failure
            if failure is not None:
                raise as_command_error(failure) from failure
            is_usage = isinstance(error, duckdb.ParserException | duckdb.BinderException)
            advice = self._advice(error)  # It replaces DuckDB's long list of candidate functions.
            message = "\n".join([str(error).partition("\n")[0], *advice]) if advice else str(error)
            if self._in_views and (missing := missing_field_advice(str(error))):
                message = f"{error}\n{notice_text(missing, is_console=self._options.is_restricted)}"
            raise CommandError(message, ExitCode.USAGE if is_usage else ExitCode.FAILED) from error

    def _advice(self, error: Exception) -> list[str]:
        """Return the warnings about text that explain an error, as of `avg` of numbers in quotes."""
        if not isinstance(error, duckdb.BinderException | duckdb.DataError | duckdb.InvalidInputException):
            return []
        notices = self._misread + [
            notice
            for table in self._in_views.values()
            for name, details in fields_of(table).items()
            if TextUses(name, is_code=False).is_mentioned(self._statement)
            for notice in details.fallbacks or unknown_type_advice(details, str(error))
        ]
        if isinstance(error, duckdb.BinderException) and "VARCHAR" in str(error):
            notices += (it for uses, it in self._current_text_uses() if uses.is_mentioned(self._statement))
        return [notice_text(each, is_console=self._options.is_restricted) for each in notices]


def _held_back(batches: Iterator[pa.RecordBatch], size_bytes: int) -> Iterator[pa.RecordBatch]:
    """Yield the batches, but none before `size_bytes` of them, or all, have been computed."""
    held: deque[pa.RecordBatch] = deque()
    while size_bytes > 0 and (batch := next(batches, None)) is not None:
        held.append(batch)
        size_bytes -= batch.nbytes
    while held:
        yield held.popleft()
    yield from batches


def _started(chunks: Iterator[Sequence[Row]]) -> Iterator[Sequence[Row]]:
    """Compute the first chunk now, so that the errors of most queries are raised before any row is shown."""

    def all_chunks() -> Iterator[Sequence[Row]]:
        yield from first
        yield from chunks

    first = list(islice(chunks, 1))
    return all_chunks()


def _table_options(given: dict[str, Any]) -> dict[str, Any]:
    options = {"types": "full"} | given
    if for_keys := getattr(given.get("value_serializer"), "for_keys", None):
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
