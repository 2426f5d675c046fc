"""Reads the PostgreSQL source's offsets, since an empty topic shows no keys, and a copy marks no end.

The classes are the parts of `connect/connectors/postgres/offset.py` that are needed here. Streams does not
import Connect, and those fields never change.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Literal
from urllib.parse import quote

import msgspec

from streamkeep._cluster.client import Client
from streamkeep._topics.applications import CONNECT_OFFSETS_TOPIC
from streamkeep._topics.compacted import load
from streamkeep._topics.hidden_topics import may_be_hidden
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.datatypes.declarations import TYPES_HEADER
from streamkeep.datatypes.row_keys import KEY_HEADER
from streamkeep.streams.errors import TopologyError
from streamkeep.streams.runtime.earlier_results import origin_ids
from streamkeep.streams.runtime.loading import read_some
from streamkeep.streams.runtime.rollback import partition_counts
from streamkeep.streams.topology.consent import how_to_accept, token_for
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import AuthorizationFailedError
from streamkeep_common.progress import ProgressDeadline

_logger = get_logger(__name__)

CopyState = Literal["empty", "not captured", "copying", "done", "abandoned", "hidden"]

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


class _HistoryEntry(msgspec.Struct):
    history: _History


_Entry = tuple[bytes, _History, _Position, _Captured | None]


async def origins_with_row_keys(client: Client) -> set[str]:
    """Return the origin ids, in hex, of the topics to which a PostgreSQL source writes the keys of rows.

    Some may be missing, because open transactions are not waited for, and an application need not be allowed
    to read Connect's offsets. The check of each key then stops a join that would miss rows.
    """
    return {
        history.shape[0]
        for _, history, position, captured in _tables(await _entries(client) or {})
        if captured and position.format == "table" and _has_row_key(captured.table)
    }


async def find_copy(client: Client, topic: str) -> tuple[CopyState, list[_Captured | None]]:
    """Return the state of a table's copy, and how far its connector has come with each of its tables."""
    count = (await partition_counts(admin := ClusterAdmin(client), [topic])).get(topic, 0)
    first = [dict(each.headers.get(0, ())) for each in await read_some(client, topic, count, 1)]
    origin, entries = (await origin_ids(client, [topic]))[topic].hex(), await _entries(client)
    tables = list(_tables(entries or {}))
    if own := _captures(tables, origin, first):
        is_done = any(each and each.copied_to is None for each in own.values())
        return "done" if is_done else "copying", [it for part, _, _, it in tables if part in own]
    if first and not any(map(is_of_source, first)):
        return "not captured", []  # Or derived. A join stops if a row of the copy then comes too late.
    if entries is None and await may_be_hidden(admin, CONNECT_OFFSETS_TOPIC):
        return "hidden", []
    return "abandoned" if first else "empty", []


def is_of_source(headers: Mapping[str, bytes | None]) -> bool:
    return "lsn" in headers and TYPES_HEADER in headers and KEY_HEADER not in headers


def _captures(
    tables: list[_Entry], origin: str, first: Sequence[Mapping[str, bytes | None]]
) -> dict[bytes, _Captured | None]:
    """A topic without a connector may be derived from a captured one, whose default name its headers give."""
    sources = {(each.get("source") or b"").replace(b"/", b".") for each in first if "lsn" in each}
    own = {part: it for part, history, _, it in tables if history.shape[0] == origin}
    return own or {part: it for part, history, _, it in tables if history.topic.encode() in sources}


async def wait_for_copy(client: Client, topic: str, accepted: Container[str]) -> bool:
    """Wait until a table has the rows that a PostgreSQL source copies to it, which a join would miss. Return
    False if it is empty, so that a copy may yet begin. Raises TopologyError if that is unknown, or stops.
    """
    deadline, before = ProgressDeadline(_STALLED_COPY_S, client.clock), None
    consent = f"If the table is complete or not a captured one, {how_to_accept(token_for(topic, 'copy'))}."
    unknown = () if token_for(topic, "copy") in accepted else ("hidden", "abandoned")
    while (found := await find_copy(client, topic))[0] in ("copying", *unknown):
        if found[0] == "hidden":
            raise TopologyError(
                f"a join could miss rows of '{topic}': only {CONNECT_OFFSETS_TOPIC} tells whether the "
                "PostgreSQL source has yet to copy them, and that topic is missing or may not be read",
                advice=f"Allow `read` on it. {consent}",
            )
        if before is None:
            _logger.info("waiting until the PostgreSQL source has copied %s", topic)
        if found != before:
            before = found
            deadline.advance()
        elif deadline.has_passed:
            advice = "Run the connector, and start the application again."
            if found[0] == "abandoned":
                advice += f" It has no offsets here, as after it was deleted or reset. {consent}"
            problem = f"the PostgreSQL source has not finished its copy of {topic}, so a join would miss rows"
            raise TopologyError(problem, advice=advice)
        await client.clock.sleep(1)
    return found[0] != "empty"


async def _entries(client: Client) -> dict[bytes, bytes] | None:
    """Return None if the topic is missing, or may not be read."""
    entries: dict[bytes, bytes] = {}
    try:
        counts = await partition_counts(ClusterAdmin(client), [CONNECT_OFFSETS_TOPIC])
        for number in range(counts.get(CONNECT_OFFSETS_TOPIC, 0)):
            entries |= await load(client, TopicPartition(CONNECT_OFFSETS_TOPIC, number), wait=False)
    except AuthorizationFailedError:
        return None
    return entries if counts else None


def _tables(entries: Mapping[bytes, bytes]) -> Iterator[_Entry]:
    for key, value in entries.items():
        part = key.rpartition(b"/")[0] + b"/"
        with suppress(KeyError, msgspec.DecodeError):  # It is another entry, or that of another connector.
            history = msgspec.json.decode(value, type=_HistoryEntry).history
            position = msgspec.json.decode(entries[part + b"position"], type=_Position)
            captured = entries.get(part + quote(history.topic, safe="").encode(), b"null")
            yield part, history, position, msgspec.json.decode(captured, type=_Captured | None)


def _has_row_key(table: _Table) -> bool:
    return len(table.key) > 1 or any(oid in _UNQUOTED_TYPES.values() for _, oid, _ in table.key)
