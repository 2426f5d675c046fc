"""Decodes the replication stream: walsender messages that carry `pgoutput` protocol version 1. No I/O."""

from __future__ import annotations

import enum
import struct
from dataclasses import dataclass
from typing import Final, NamedTuple, TypeAlias

_POSTGRES_EPOCH_MS = 946_684_800_000
_XLOG_DATA = struct.Struct(">xQ16xc")
_KEEPALIVE = struct.Struct(">xQ9x")
_STATUS = struct.Struct(">cQQQq?")
_BEGIN = struct.Struct(">QqI")
_COMMIT = struct.Struct(">9xQ8x")
_ROW_HEADER = struct.Struct(">Ic")
_COLUMN_TYPE = struct.Struct(">Ii")
_UINT32 = struct.Struct(">I")
_UINT16 = struct.Struct(">H")
_TEXT, _NULL, _TOAST = b"tnu"
_OPERATIONS = {b"I": "c", b"U": "u", b"D": "d"}
# Origin messages and custom logical messages carry no row changes.
_IGNORED = (b"O", b"M")


class ProtocolError(ValueError):
    """The server sent something that is not `pgoutput` version 1."""


class Unchanged(enum.Enum):
    """A placeholder for a TOASTed value that the server omitted because an update did not change it."""

    UNCHANGED = enum.auto()


UNCHANGED: Final = Unchanged.UNCHANGED
Row: TypeAlias = list[bytes | Unchanged | None]


class Column(NamedTuple):
    name: str
    type_oid: int
    type_modifier: int = -1


@dataclass(slots=True)
class Keepalive:
    """The server's notice that every transaction that committed before `lsn` has been sent."""

    lsn: int


@dataclass(slots=True)
class Begin:
    commit_lsn: int
    committed_ms: int
    xid: int


@dataclass(slots=True)
class Commit:
    end_lsn: int


@dataclass(slots=True)
class Relation:
    """The message that describes a table's columns, sent before the table's first change and again after each
    schema change.
    """

    oid: int
    columns: list[Column]
    identity: list[Column] | None
    """The columns of the table's replica identity, or None under REPLICA IDENTITY FULL."""


@dataclass(slots=True)
class TypeName:
    """The message that names a user-defined type, sent before a Relation that uses it. For a domain, it names
    the base type.
    """

    oid: int
    schema: str
    """The type's schema, which is empty for pg_catalog."""
    name: str


@dataclass(slots=True)
class Change:
    """An insert (`c`), update (`u`) or delete (`d`) in the table `oid`. `old` or `new` is an empty list if
    the server did not send that version of the row.
    """

    op: str
    oid: int
    lsn: int
    old: Row
    new: Row


@dataclass(slots=True)
class Truncate:
    oids: tuple[int, ...]


Message: TypeAlias = Keepalive | Begin | Commit | Relation | TypeName | Change | Truncate


def parse_lsn(text: str) -> int:
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


def format_lsn(lsn: int) -> str:
    return f"{lsn >> 32:X}/{lsn & 0xFFFFFFFF:X}"


def status_update(lsn: int, now_ms: int) -> bytes:
    """Encode a standby status update that reports `lsn` as written, flushed and applied, and requests a
    reply."""
    return _STATUS.pack(b"r", lsn, lsn, lsn, (now_ms - _POSTGRES_EPOCH_MS) * 1000, True)


def decode(data: bytes) -> Message | None:
    """Decode the message in one CopyData payload. Return None if it does not concern rows."""
    try:
        if data.startswith(b"w"):
            return _logical_message(data)
        if data.startswith(b"k"):
            return Keepalive(*_KEEPALIVE.unpack(data))
    except (struct.error, IndexError, ValueError) as error:
        raise ProtocolError(f"malformed replication message: {error}") from error
    raise ProtocolError(f"unknown replication message {data[:1]!r}")


def _logical_message(data: bytes) -> Message | None:
    lsn, kind = _XLOG_DATA.unpack_from(data)
    at = _XLOG_DATA.size
    if op := _OPERATIONS.get(kind):
        return _change(op, lsn, data, at)
    if kind == b"B":
        commit_lsn, committed_us, xid = _BEGIN.unpack_from(data, at)
        return Begin(commit_lsn, committed_us // 1000 + _POSTGRES_EPOCH_MS, xid)
    if kind == b"C":
        return Commit(*_COMMIT.unpack_from(data, at))
    if kind in (b"R", b"Y"):
        return _relation(data, at) if kind == b"R" else _type_name(data, at)
    if kind == b"T":
        (count,) = _UINT32.unpack_from(data, at)
        return Truncate(struct.unpack_from(f">{count}I", data, at + 5))
    if kind in _IGNORED:
        return None
    raise ValueError(f"unknown kind {kind!r} of pgoutput message")


def _change(op: str, lsn: int, data: bytes, at: int) -> Change:
    oid, first_kind = _ROW_HEADER.unpack_from(data, at)
    first, at = _row(data, at + _ROW_HEADER.size)
    if first_kind == b"N":
        return Change(op, oid, lsn, [], first)
    return Change(op, oid, lsn, first, [] if op == "d" else _row(data, at + 1)[0])


def _row(data: bytes, at: int) -> tuple[Row, int]:
    (count,) = _UINT16.unpack_from(data, at)
    at += 2
    row: Row = []
    for _ in range(count):
        kind = data[at]
        if kind == _TEXT:
            start = at + 5
            at = start + _UINT32.unpack_from(data, at + 1)[0]
            row.append(data[start:at])
        elif kind in (_NULL, _TOAST):
            row.append(None if kind == _NULL else UNCHANGED)
            at += 1
        else:
            raise ValueError(f"unknown kind of value {kind}")
    if at > len(data):
        raise ValueError("a column value is truncated")
    return row, at


def _relation(data: bytes, at: int) -> Relation:
    (oid,) = _UINT32.unpack_from(data, at)
    _schema, at = _string(data, at + 4)
    _table, at = _string(data, at)
    is_full = data[at] == ord("f")
    (count,) = _UINT16.unpack_from(data, at + 1)
    at += 3
    columns, identity = [], []
    for _ in range(count):
        flags = data[at]
        name, at = _string(data, at + 1)
        columns.append(Column(name, *_COLUMN_TYPE.unpack_from(data, at)))
        at += _COLUMN_TYPE.size
        if flags & 1:
            identity.append(columns[-1])
    return Relation(oid, columns, None if is_full else identity)


def _type_name(data: bytes, at: int) -> TypeName:
    (oid,) = _UINT32.unpack_from(data, at)
    schema, at = _string(data, at + _UINT32.size)
    return TypeName(oid, schema, _string(data, at)[0])


def _string(data: bytes, at: int) -> tuple[str, int]:
    end = data.index(0, at)
    return data[at:end].decode(errors="replace"), end + 1
