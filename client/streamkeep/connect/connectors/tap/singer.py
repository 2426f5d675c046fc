"""Parses the output of Singer taps, and builds their catalog. No I/O."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import Any

from streamkeep.connect import Refused
from streamkeep.connect.connectors.tap.protocol import (
    Protocol,
    Row,
    State,
    decode_message,
    decode_verbatim,
    require_streams,
)
from streamkeep.datatypes.values import encode, key_of

log = logging.getLogger(__name__)


class Singer(Protocol):
    """Parses the SCHEMA, RECORD and STATE messages that a Singer extractor program prints."""

    discover_arguments = ("--discover",)
    read_arguments = ()

    def select(self, discovered: bytes, streams: Sequence[str]) -> Any:
        """Parse the catalog of streams that a Singer extractor printed, and return it with `streams` marked
        as selected. If `streams` is empty, all streams are selected."""
        catalog = decode_verbatim(discovered)
        require_streams(streams, {name for stream in catalog["streams"] for name in _names(stream)})
        for stream in catalog["streams"]:
            _mark(stream, selected=not streams or not _names(stream).isdisjoint(streams))
        return catalog

    def repeated_streams(self, catalog: Any) -> list[str]:
        return [min(_names(each)) for each in catalog.get("streams", ()) if _is_repeated(each)]

    def begin(self, catalog: Any, state: str | None, *, resumes: bool) -> str | None:  # noqa: ARG002
        """Prepare for a run of a Singer extractor, and return `state`, the saved position to pass to it."""
        # The extractor decides for itself whether to resume, and its SCHEMA messages name the key fields.
        self._keys: dict[str, tuple[str, ...]] = {}
        return state

    def parse(self, line: bytes) -> Row | State | None:
        """Parse one line of a Singer tap's output.

        Return the record for a RECORD message, the tap's resume position for a STATE message, and None for
        any other message.
        """
        message = decode_message(line)
        match message["type"].upper():
            case "RECORD":
                stream, record = str(message["stream"]), message["record"]
                return Row(stream, encode(record), key_of(record, self._keys.get(stream, ())))
            case "STATE":
                return State(encode(decode_verbatim(line)["value"]).decode())
            case "SCHEMA":
                keys = message.get("key_properties") or ()
                self._keys[message["stream"]] = (keys,) if isinstance(keys, str) else tuple(keys)
            case "BATCH":
                raise Refused(
                    "the tap sends BATCH files instead of records; remove batch_config from its settings"
                )
        return None


def _names(stream: dict[str, Any]) -> set[str]:
    return {stream[name] for name in ("stream", "tap_stream_id") if name in stream}


def _is_repeated(stream: dict[str, Any]) -> bool:
    entries = (each["metadata"] for each in stream.get("metadata", ()) if not each.get("breadcrumb"))
    own: dict[str, Any] = next(entries, {})
    method = own.get("forced-replication-method") or own.get("replication-method")
    key = stream.get("key_properties") or own.get("table-key-properties") or own.get("view-key-properties")
    return (
        bool(own.get("selected")) and not key and (method or stream.get("replication_method")) == "FULL_TABLE"
    )


def _mark(stream: dict[str, Any], *, selected: bool) -> None:
    entries = stream.setdefault("metadata", [])
    if all(entry["breadcrumb"] for entry in entries):
        entries.append({"breadcrumb": [], "metadata": {}})
    for entry in entries:
        entry["metadata"]["selected"] = selected and entry["metadata"].get("inclusion") != "unsupported"


def choose_methods(catalog: Any) -> None:
    """Give a replication method to each stream of a discovered catalog that has none."""
    for stream in catalog["streams"]:
        for entry in stream["metadata"]:
            if entry.get("breadcrumb") == []:
                _choose_method(stream, entry["metadata"])


def _choose_method(stream: dict[str, Any], metadata: dict[str, Any]) -> None:
    """Complete a stream's metadata for a tap that leaves the method or the cursor to its caller."""
    method = metadata.get("replication-method") or stream.get("replication_method")
    if metadata.get("forced-replication-method") or method not in (None, "", "INCREMENTAL"):
        return
    offered = metadata.get("valid-replication-keys") or []
    offered = [offered] if isinstance(offered, str) else offered
    cursor = metadata.get("replication-key") or stream.get("replication_key")
    if cursor or len(offered) == 1:
        metadata |= {"replication-method": "INCREMENTAL", "replication-key": cursor or offered[0]}
    elif not method:
        metadata["replication-method"] = "FULL_TABLE"
        if offered and metadata.get("selected"):
            log.warning(
                "the stream %r offers the cursors %r, and is read in full until `catalog` chooses one",
                min(_names(stream), default=""),
                offered,
            )
