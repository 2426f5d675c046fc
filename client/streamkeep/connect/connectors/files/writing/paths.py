"""Builds the names of a sink's output folders and files. A field value that becomes a folder name is
percent-encoded, so that it cannot add path segments. No I/O.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Sequence
from copy import copy
from typing import Any, NamedTuple
from urllib.parse import quote

from streamkeep.connect import Partition, Range
from streamkeep.connect.connectors.files.writing.folder_columns import FolderColumns
from streamkeep.datatypes.field_changes import FieldPath
from streamkeep.datatypes.times import TimeFormats, format_of, read_instant, time_of_ms
from streamkeep.datatypes.values import as_text
from streamkeep_common.settings.moments import TimeError

_ISO_LENGTHS = {"year": 4, "month": 7, "day": 10, "hour": 13}
_TIME_OF_FIELD = re.compile(r"(year|month|day|hour)\((.+)\)")
_NULL = "__HIVE_DEFAULT_PARTITION__"
ABSENT = object()
_MAX_RECOVERIES = 128
"""More forced recoveries than a cluster has producer ids for."""
_MAX_SEGMENT = 255
_MAX_FOLDER = 500
"""The maximum total length of the folders that `partition_by` creates for one file. It leaves room for the
bucket prefix, the topic and the file name within the 1,024 bytes of an object's key.
"""


class Level:
    """One level of Hive-style folders (`name=value`), from one entry of the `partition_by` setting."""

    def __init__(self, text: str, time_formats: TimeFormats = None) -> None:
        found = _TIME_OF_FIELD.fullmatch(text)
        if not found and (not text or text.endswith(")")):
            raise ValueError(f"partition_by: {text!r} is not a field, a unit of time, or like day(field)")
        self._unit: str | None = found[1] if found else None
        self.field: str = found[2] if found else text
        self.needs_field = bool(found) or text not in _ISO_LENGTHS
        """Whether the level makes no sense for records without its field."""
        self.paths: list[FieldPath] = list(dict.fromkeys([(self.field,), tuple(self.field.split("."))]))
        """Where to look for the field. Dots lead into objects, unless a field has them in its name."""
        self._time_format = format_of(time_formats, self.field)
        self._name = quote(f"{found[2]}_{found[1]}" if found else text, safe="")

    def literal(self) -> Level:
        """Return a level like this one that follows no dots."""
        level = copy(self)
        level.paths = self.paths[:1]
        return level

    def segment(self, row: dict[str, Any], timestamp_ms: int | None, folder: FolderColumns) -> str:
        """Return the name of the row's folder at this level of `partition_by`, as `name=value`.

        A time level such as `day` normally uses the record's timestamp. If the row has its own field named
        `day`, that field is used instead. Query engines read `day=...` in a path as the column `day`, so the
        two must agree. The row has the names of `folder`.
        """
        unit, value = self._unit, ABSENT
        for path in self.paths:
            if (value := value_at(row, folder.column_path(path))) is not ABSENT:
                break
        if value is ABSENT and not self.needs_field:
            return f"{self._name}={time_of_ms(timestamp_ms).isoformat()[: _ISO_LENGTHS[self.field]]}"
        if value is None or value is ABSENT:
            return f"{self._name}={_NULL}"
        try:
            text = (
                read_instant(value, self._time_format).isoformat()[: _ISO_LENGTHS[unit]]
                if unit
                else as_text(value)
            )
        except TimeError as error:
            raise ValueError(f"the field {self.field!r} {error}") from None
        return f"{self._name}={quote(text, safe='')}"


def value_at(value: Any, path: FieldPath) -> Any:
    for name in path:
        value = value.get(name, ABSENT) if isinstance(value, dict) else ABSENT
    return value


def folder_of(
    levels: Sequence[Level], row: dict[str, Any], timestamp_ms: int | None, folder: FolderColumns
) -> str:
    """Return the row's folder relative to the topic's folder, with a trailing slash unless it is empty."""
    segments = [level.segment(row, timestamp_ms, folder) + "/" for level in levels]
    if max(map(len, segments), default=0) > _MAX_SEGMENT or sum(map(len, segments)) > _MAX_FOLDER:
        raise ValueError("the values of the partition_by fields are too long for the name of a folder")
    return "".join(segments)


def path_of(span: Range, folder: str, connector_id: str, extension: str, *, recoveries: int = 0) -> str:
    """Return the path of the file for a range of offsets. A retry of the range gets the same path.

    `recoveries` counts the forced recoveries before its last offset, after which it may have other records.
    """
    topic, number, _ = span.partition
    tag = _tag(span.partition, folder, connector_id, recoveries)
    return f"{topic}/{folder}{topic[:100]}-{number}-{span.start:012}-{span.end:012}-{tag}.{extension}"


class StoredFile(NamedTuple):
    """What a file's name says about it."""

    offsets: range
    is_own: bool
    """Whether this connector wrote it, from this topic and not from an earlier one of the same name."""
    extension: str


def stored_files(
    names: Iterable[str], partition: Partition, folder: str, connector_id: str
) -> dict[str, StoredFile]:
    """Return those of the named files in a folder that any sink has written from the partition."""
    topic, number, _ = partition
    tags = {_tag(partition, folder, connector_id, each) for each in range(_MAX_RECOVERIES)}
    pattern = re.compile(rf"{re.escape(topic[:100])}-{number}-(\d{{12,19}})-(\d{{12,19}})-(\w{{12}})\.(.+)")
    return {
        each[0]: StoredFile(range(int(each[1]), int(each[2])), each[3] in tags, each[4])
        for each in filter(None, map(pattern.fullmatch, sorted(names)))
    }


def _tag(partition: Partition, folder: str, connector_id: str, recoveries: int) -> str:
    """Return the hash that separates files of different connectors, of a recreated topic, of reused
    offsets, and of folders whose names differ only in letter case.
    """
    text = f"{connector_id}/{partition.topic_id}/{folder}{recoveries or ''}"
    return hashlib.sha256(text.encode()).hexdigest()[:12]
