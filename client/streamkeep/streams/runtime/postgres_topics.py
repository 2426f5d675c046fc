"""Reads the PostgreSQL source's offsets, since an empty topic shows no keys, and a copy marks no end.

The classes are the parts of `connect/connectors/postgres/offset.py` that are needed here. Streams does not
import Connect, and those fields never change.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from urllib.parse import quote

import msgspec

from streamkeep._cluster.client import Client
from streamkeep._topics.applications import CONNECT_OFFSETS_TOPIC
from streamkeep._topics.compacted import load
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.streams.engine.columns import COPIED, copy_of
from streamkeep.streams.errors import TopologyError
from streamkeep.streams.runtime.earlier_results import origin_ids
from streamkeep.streams.runtime.rollback import partition_counts
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import AuthorizationFailedError
from streamkeep_common.progress import ProgressDeadline

_logger = get_logger(__name__)

_STALLED_COPY_S = 30
_UNQUOTED_TYPES = {"date": 1082, "time": 1083, "timestamp": 1114, "timestamptz": 1184, "uuid": 2950}
"""The oids of the types whose values lose their quotes in a key. Text may itself be JSON, with quotes."""


class _Position(msgspec.Struct):
    format: str


class _Table(msgspec.Struct):
    key: list[tuple[str, int, str]]
    """The name, the type's oid and the cast of each column."""


class _Captured(msgspec.Struct):
    table: _Table
    copied_to: list[str] | None = None


class _History(msgspec.Struct):
    topic: str
    shape: tuple[str, int]
    """The origin id and the partition count of the topic that gets the records, also after a `route`."""
    copy: str = ""


class _HistoryEntry(msgspec.Struct):
    history: _History


async def origins_with_row_keys(client: Client) -> set[str]:
    """Return the origin ids, in hex, of the topics to which a PostgreSQL source writes the keys of rows.

    Some may be missing, because open transactions are not waited for, and an application need not be allowed
    to read Connect's offsets. The check of each key then stops a join that would miss rows.
    """
    return {
        history.shape[0]
        for _, history, position, captured in _tables(await _entries(client))
        if captured and position.format == "table" and _has_row_key(captured.table)
    }


async def is_copying(client: Client, topic: str, name: int) -> bool:
    """Return whether the copy with this name, or any if it is 0, has yet to bring rows to the topic."""
    origin = (await origin_ids(client, [topic]))[topic].hex()
    unfinished = _unfinished(entries := await _entries(client), [origin])
    copies = (it.copy for _, it, _, _ in _tables(entries) if it.shape[0] in unfinished)
    return any(name in (0, copy_of([COPIED, ("copy", each.encode())])) for each in copies)


async def wait_for_copies(client: Client, origins: Mapping[str, bytes]) -> None:
    """Wait until a PostgreSQL source has copied the tables of these topics, given with their origin ids. A
    join would find no match for the rows that are yet to come. Raises TopologyError if a copy has stopped.
    """
    deadline, before = ProgressDeadline(_STALLED_COPY_S, client.clock), dict[bytes, bytes]()
    topics = {origin.hex(): topic for topic, origin in origins.items()}
    while topics and (unfinished := _unfinished(entries := await _entries(client), topics)):
        names = ", ".join(sorted(topics[each] for each in unfinished))
        if not before:
            _logger.info("waiting until the PostgreSQL source has copied %s", names)
        own = {key: value for key, value in entries.items() if key.startswith(tuple(unfinished.values()))}
        if own != before:
            before = own
            deadline.advance()
        elif deadline.has_passed:
            raise TopologyError(
                f"the PostgreSQL source has not finished its copy of {names}, so a join would miss rows",
                advice="Run the connector, and start the application again.",
            )
        await client.clock.sleep(1)


def _unfinished(entries: Mapping[bytes, bytes], origins: Collection[str]) -> dict[str, bytes]:
    """Return those of the origin ids whose table is not copied yet, each with the prefix of its entries."""
    return {
        history.shape[0]: part
        for part, history, _, captured in _tables(entries)
        if history.shape[0] in origins and (captured is None or captured.copied_to is not None)
    }


async def _entries(client: Client) -> dict[bytes, bytes]:
    entries: dict[bytes, bytes] = {}
    try:
        counts = await partition_counts(ClusterAdmin(client), [CONNECT_OFFSETS_TOPIC])
        for number in range(counts.get(CONNECT_OFFSETS_TOPIC, 0)):
            entries |= await load(client, TopicPartition(CONNECT_OFFSETS_TOPIC, number), wait=False)
    except AuthorizationFailedError as error:
        _logger.info("cannot tell which topics the PostgreSQL source writes: %s", error.message)
    return entries


def _tables(entries: Mapping[bytes, bytes]) -> Iterator[tuple[bytes, _History, _Position, _Captured | None]]:
    for key, value in entries.items():
        part = key.rpartition(b"/")[0] + b"/"
        with suppress(KeyError, msgspec.DecodeError):  # It is another entry, or that of another connector.
            history = msgspec.json.decode(value, type=_HistoryEntry).history
            position = msgspec.json.decode(entries[part + b"position"], type=_Position)
            captured = entries.get(part + quote(history.topic, safe="").encode(), b"null")
            yield part, history, position, msgspec.json.decode(captured, type=_Captured | None)


def _has_row_key(table: _Table) -> bool:
    return len(table.key) > 1 or any(oid in _UNQUOTED_TYPES.values() for _, oid, _ in table.key)
