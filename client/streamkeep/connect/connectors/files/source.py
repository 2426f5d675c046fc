"""The files source, which turns the rows of files into records."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

import msgspec

from streamkeep.connect import Batch, Record, Refused, Rejected, Source, TopicSpec, Unavailable
from streamkeep.connect.connectors.files.extras import require_parquet
from streamkeep.connect.connectors.files.reading.csv_options import CsvOptions
from streamkeep.connect.connectors.files.reading.earlier_columns import earlier_columns
from streamkeep.connect.connectors.files.reading.listing import File, Selection, format_by_name
from streamkeep.connect.connectors.files.reading.progress import Progress
from streamkeep.connect.connectors.files.reading.rows import Row
from streamkeep.connect.connectors.files.reading.scanner import Identified, Scanner, Step
from streamkeep.connect.records import Columns
from streamkeep.connect.settings.fields import FieldRules
from streamkeep.connect.tasks.dead_letters import FailedRecord
from streamkeep.connect.tasks.field_watch import HasColumns
from streamkeep.connect.tasks.hidden_fields import HiddenFields
from streamkeep.datatypes.declarations import TEXT, types_header
from streamkeep.datatypes.times import EPOCH, MILLISECOND, check_formats, read_instant
from streamkeep.datatypes.values import decode_object, excerpt, key_of
from streamkeep_common.errors import InvalidTopicNameError
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.settings.moments import TimeError
from streamkeep_common.topics import check_topic_name

log = logging.getLogger(__name__)

Offset = dict[str, Any]

_FORGET_AFTER_S = 300
"""How long to keep the read position of a file that has disappeared. A file can vanish briefly while an
editor saves it.
"""
_NAMES_SHOWN = 10
_UNKNOWN_COLUMNS = "earlier-columns"


@dataclass(kw_only=True)
class FilesSource(CsvOptions, Source[Offset], HasColumns):
    """Reads CSV, JSON Lines and Parquet files into a topic, one JSON record per row, exactly once."""

    path: str
    """A file, or a folder that is read with its subfolders."""
    topic: str
    """The topic to write to."""
    pattern: str = "*"
    """Which files to read, by their path within the folder. `*` also matches `/`."""
    format: Literal["csv", "jsonl", "parquet"] | None = None
    """The format of all files. Default: by extension. Gzip is always detected."""
    encoding: str = "utf-8"
    """The encoding of text files without a byte order mark."""
    key: str | tuple[str, ...] = ()
    """The field to use as the record key, in any letter case. Several fields, as a list or separated by
    commas, give a JSON object."""
    timestamp: str | None = None
    """The field with the record's time: ISO 8601 or epoch milliseconds. Default: the time of reading."""
    time_format: str | None = None
    """The format of the `timestamp` field if it is neither ISO 8601 nor epoch milliseconds: a unit such as
    `seconds`, or a `strptime` format."""
    settle_seconds: float | None = None
    """How long a file must be unchanged to count as completely written. Default: 60, or 2 with `--once`."""

    incremental_offsets = True
    leaves_input = True
    identity_settings = ("path", "topic")

    def __post_init__(self) -> None:
        super().__post_init__()
        check_formats(self.time_format)
        try:
            "\n".encode(self.encoding)
            check_topic_name(self.topic)
        except InvalidTopicNameError as error:
            raise ValueError(f"topic: {error}") from None
        except LookupError:
            raise ValueError(f"encoding: {self.encoding!r} is not a known text encoding") from None
        if not self.path:
            raise ValueError("path: must not be empty")
        if self.settle_seconds is not None and not self.settle_seconds >= 0:
            raise ValueError("settle_seconds: must not be negative")
        self._root = Path(self.path).expanduser()
        self._key_fields = tuple(self.key.split(",")) if isinstance(self.key, str) else self.key
        self._scanner: Scanner | None = None
        self._skipped: list[str] = []

    async def check(self) -> None:
        """Parse the first chunk of each file, and raise Refused if a row would be rejected."""
        self._check_key()
        self._require_path()
        files, selection = await asyncio.to_thread(self._list)
        layouts: list[Columns] = []
        for file in files:
            steps = Scanner({}, self.encoding, self, 0).scan(Identified([file], {}, selection), _now_s())
            if (batch := await asyncio.to_thread(self._next_batch, steps)) and batch.rejected:
                record, why = batch.rejected[0]
                hidden = HiddenFields(self.context.transforms)
                raise Refused(str(hidden.of_unreadable(FailedRecord(record, Rejected(why))).error))
            layouts += self.columns_of(batch.records) if batch else ()
        found = {name for each in layouts for name, _ in each.types}
        for problem in (
            FieldRules(self.context.transforms).unmatched_in({layouts[0].topic: found}) if found else ()
        ):
            log.warning("%s", problem)

    def columns_of(self, records: Sequence[Record]) -> Iterator[Columns]:
        """Yield the columns of the CSV and Parquet files that these records of the source come from."""
        for (_, name), record in {each.headers[0]: each for each in records}.items():
            if record.value and (self.format or format_by_name(name.decode())) in ("csv", "parquet"):
                yield Columns(self.topic, tuple((each, "") for each in decode_object(record.value)))

    async def columns_before(self, offset: Offset) -> list[Columns]:
        """Return the columns of the CSV and Parquet files of which rows have been read."""
        self._require_path()
        files, _ = await asyncio.to_thread(self._list)
        entries = msgspec.convert(offset, dict[str, Progress])
        found, unknown = await asyncio.to_thread(earlier_columns, files, entries, self.format)
        if unknown:
            await self.context.notices.post(
                _UNKNOWN_COLUMNS,
                f"the columns of {unknown[:_NAMES_SHOWN]} are unknown, because those files can no longer be "
                "read. Check that no masked or dropped column has another name in later files",
            )
        else:
            await self.context.notices.withdraw(_UNKNOWN_COLUMNS)
        return [Columns(self.topic, tuple((each, "") for each in names)) for names in found]

    async def initial_topics(self) -> list[str]:
        """Return the configured topic, so that it is created even before the first file appears."""
        return [self.topic]

    def topic_spec(self, topic: str) -> TopicSpec:  # noqa: ARG002
        """Return a topic configuration with unlimited retention if record timestamps come from the rows.
        Retention is based on those timestamps, so it would otherwise delete old rows as soon as they arrive.
        """
        return TopicSpec(settings={"retention_ms": "-1"} if self.timestamp else {})

    async def read(self, part: str, offset: Offset | None) -> AsyncIterator[Batch[Offset]]:  # noqa: ARG002
        """Scan the folder and yield the new rows of its files. With `--once`, also wait for recently written
        files to stop changing, and then scan again.
        """
        once = self.context.once
        settle_s = (2 if once else 60) if self.settle_seconds is None else self.settle_seconds
        if self._scanner is None:
            self._check_key()
            self._require_path()
            self._scanner = Scanner(
                msgspec.convert(offset or {}, dict[str, Progress]), self.encoding, self, settle_s
            )
        for wait_s in (0, settle_s):
            await asyncio.sleep(wait_s)
            steps = self._steps(self._scanner)
            while batch := await asyncio.to_thread(self._next_batch, steps):
                await self._post_notices(self._scanner)
                yield batch
            await self._post_notices(self._scanner)
            if not (once and self._scanner.waiting):
                return
        log.warning(
            "files still being written will be finished by the next run: %r", _names(self._scanner.waiting)
        )

    async def _post_notices(self, scanner: Scanner) -> None:
        while scanner.losses:
            name, problem = scanner.losses.popitem()
            await self.context.notices.post(f"file:{name}", problem, is_new=True)
        while scanner.suspicions:
            name, problem = scanner.suspicions.popitem()
            await self.context.notices.post(f"rotated:{name}", problem)

    def _check_key(self) -> None:
        """Raise Refused if a masked field would stay readable in the key. `drop` may only avoid a repeat."""
        rules, key = FieldRules(self.context.transforms), {each.casefold() for each in self._key_fields}
        exposed = [each for each in rules.hidden if rules.masks(each) and each.casefold() in key]
        if exposed and rules.are_built_in:
            raise Refused(
                f"the field {min(exposed)!r} would be published in the records' keys, which `mask` does not "
                "change. Choose another `key`, hide it with a custom transform, or remove it from the "
                "transform's `fields`"
            )

    def _require_path(self) -> None:
        self.context.policy.checked_file(str(self._root))
        if not self._root.exists():
            error = Refused if self.context.once else Unavailable
            raise error(f"path: {self._root.absolute()} does not exist (wildcards belong in pattern)")

    def _list(self) -> tuple[list[File], Selection]:
        selection = Selection(self._root, self.pattern, self.format, self.context.policy)
        files, skipped = selection.files()
        if skipped and skipped != self._skipped:
            message = (
                f"the format of {skipped[:_NAMES_SHOWN]} is unknown; "
                "set format, or set pattern to leave them out"
            )
            if self._root.is_file() or (self.context.once and not files):
                raise Refused(message)
            log.warning("skipping files: %s", message)
        self._skipped = skipped
        files = self._without_doubles(files)
        if any(file.format == "parquet" for file in files):
            require_parquet()
        return files, selection

    def _without_doubles(self, files: list[File]) -> list[File]:
        """Leave out each link to a file that is read under its own name, whose rows would arrive twice."""
        links = {file for file in files if file.path.is_symlink()}
        for link in links:
            self.context.policy.checked_file(str(link.path))
        own = {file.path.resolve() for file in files if links and file not in links}
        return [file for file in files if file not in links or file.path.resolve() not in own]

    def _steps(self, scanner: Scanner) -> Iterator[Step]:
        files, _, selection = identified = scanner.identify(self._list)
        yield from scanner.scan(identified, _now_s())
        if not selection.is_empty:  # an empty folder may be a volume that is not mounted
            yield from scanner.forget(
                _now_s() - (0 if self.context.once else _FORGET_AFTER_S), self.pattern, selection
            )
        elif self.context.once:
            log.warning("no files to read in %r", self.path)
        self.context.details.update(
            files=len(files), waiting=_names(scanner.waiting), unreadable=_names(scanner.unreadable)
        )

    def _next_batch(self, steps: Iterator[Step]) -> Batch[Offset] | None:
        if (step := next(steps, None)) is None:
            return None
        records, rejected = [], []
        file, declared = ("file", step.name.encode()), self._declared_text(step)
        name = step.name if step.name.isprintable() else repr(step.name)
        for row in step.rows:
            headers, types = (file, ("line", b"%d" % row.line)), row.types or declared
            record = Record(self.topic, row.value, headers=(*headers, types) if types else headers)
            if error := row.error or self._set_key_and_time(record, row):
                rejected.append((record, f"{name}, line {row.line}: {error}"))
            else:
                records.append(record)
        if step.error:
            rejected.append((Record(self.topic, b"", headers=(file,)), f"{name}, {step.error}"))
        return Batch(records, msgspec.to_builtins(step.changes), rejected=rejected)

    def _declared_text(self, step: Step) -> tuple[str, bytes] | None:
        """Return the header that publishes which columns of a CSV file are declared as text, if any are. The
        values show every other type.
        """
        names = [name for each in step.changes.values() if each and each.table for name in each.table.names]
        texts = [name for name in names if name and self.types.get(name, self.types.get("*")) == "text"]
        return types_header(dict.fromkeys(texts, TEXT)) if texts else None

    def _set_key_and_time(self, record: Record, row: Row) -> str | None:
        """Set the record's key and timestamp from the row's fields. Return an error message if that fails."""
        if not (self._key_fields or self.timestamp):
            return None
        try:
            fields = decode_object(row.value)
            for name in filter(None, (*self._key_fields, self.timestamp)):
                _find_in_any_case(fields, name)
            record.key = key_of(fields, self._key_fields)
            if self.timestamp:
                record.timestamp_ms = _timestamp_ms(fields, self.timestamp, self.time_format)
        except ValueError as error:
            return str(error)
        return None


def _find_in_any_case(fields: dict[str, Any], name: str) -> None:
    """Add the field under `name` if the row has it only in another letter case.

    A key of several fields thus has the names of the setting, however each file spells them.
    """
    if name in fields:
        return
    matches = [each for each in fields if each.casefold() == name.casefold()]
    if len(matches) > 1:
        raise ValueError(
            f"the field {name!r} could be {' or '.join(map(excerpt, matches))}; name one exactly"
        )
    if matches:
        fields[name] = fields[matches[0]]


def _timestamp_ms(fields: dict[str, Any], name: str, time_format: str | None) -> int:
    if fields.get(name) is None:
        raise ValueError(f"the timestamp field {name!r} has no value")
    try:
        moment = read_instant(fields[name], time_format)
    except TimeError as error:
        raise ValueError(f"{excerpt(fields[name])} {error}") from None
    if moment < EPOCH:
        raise ValueError(f"the timestamp field {name!r} is before 1970")
    return (moment - EPOCH) // MILLISECOND


def _now_s() -> float:
    return RealClock().now_ms() / 1000


def _names(files: set[File]) -> list[str]:
    return sorted(file.name for file in files)[:_NAMES_SHOWN]
