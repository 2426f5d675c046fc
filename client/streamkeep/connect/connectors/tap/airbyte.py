"""Parses the output of Airbyte sources, and builds their catalog and state. No I/O."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from functools import reduce
from typing import Any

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


class Airbyte(Protocol):
    """Parses an Airbyte source's output. Each stream's primary key comes from the catalog, and a STATE
    message usually updates the state of only one stream.
    """

    discover_arguments = ("discover",)
    read_arguments = ("read",)
    check_arguments = ("check",)

    def select(self, discovered: bytes, streams: Sequence[str]) -> Any:
        """Return the catalog that tells an Airbyte source to read `streams`, or all its streams if `streams`
        is empty. Streams that have a cursor and support incremental sync use it; the others get a full
        refresh.
        """
        messages = [decode_verbatim(line) for line in discovered.splitlines() if line.startswith(b"{")]
        offered = {message.get("type"): message for message in messages}["CATALOG"]["catalog"]["streams"]
        require_streams(streams, {_name(stream) for stream in offered})
        return {
            "streams": [_configured(stream) for stream in offered if not streams or _name(stream) in streams]
        }

    def repeated_streams(self, catalog: Any) -> list[str]:
        full = (each for each in catalog["streams"] if each.get("sync_mode") == "full_refresh")
        return [_name(each["stream"]) for each in full if not each.get("primary_key")]

    def begin(self, catalog: Any, state: str | None, *, resumes: bool) -> str | None:
        """Prepare for a run of the Airbyte source, and return the saved state to pass to it.

        `resumes` means that the previous run was interrupted. If it was not, the state of full-refresh
        streams is dropped, so that they start over.
        """
        streams = {_name(each["stream"]): each for each in catalog["streams"]}
        self._keys = {name: each.get("primary_key") or [] for name, each in streams.items()}
        stored = decode_verbatim(state.encode()) if state else None
        if stored and not resumes:
            refreshed = {name for name, each in streams.items() if each.get("sync_mode") == "full_refresh"}
            is_legacy = not isinstance(stored, list)
            stored = None if is_legacy and refreshed == streams.keys() else _without(refreshed, stored)
        self._states = {_owner(each): each for each in stored} if isinstance(stored, list) else {}
        return encode(stored).decode() if stored else None

    def parse(self, line: bytes) -> Row | State | None:
        """Parse one line of an Airbyte source's output.

        Return the record for a RECORD message, the source's complete state for a STATE message, and None for
        any other message.
        """
        message = decode_message(line)
        match message["type"]:
            case "RECORD":
                return self._row(message["record"])
            case "STATE":
                return State(encode(self._merge(decode_verbatim(line)["state"])).decode())
            case "LOG":
                is_warning = message["log"]["level"] in ("WARN", "ERROR", "FATAL")
                log.log(
                    logging.WARNING if is_warning else logging.DEBUG, "%.2000r", message["log"]["message"]
                )
            case "CONTROL":
                log.warning(
                    "the source asked to update its settings (a new token, say), but updates are not stored"
                )
        return None

    def failure(self, line: bytes) -> str | None:
        """Return the error that a line of output reports, or None. The exit status is not enough, because a
        source may exit with status 0 after an error."""
        if not any(word in line for word in (b'"ERROR"', b'"FAILED"', b'"INCOMPLETE"')):
            return None
        match decode_message(line):
            case {"type": "TRACE", "trace": {"type": "ERROR", "error": error}}:
                return " ".join(
                    dict.fromkeys(
                        str(error[key]) for key in ("message", "internal_message") if error.get(key)
                    )
                )
            case {"type": "CONNECTION_STATUS", "connectionStatus": {"status": "FAILED"} as status}:
                return str(status.get("message", "the connection check failed"))
            case {"type": "TRACE", "trace": {"stream_status": {"status": "INCOMPLETE"} as status}}:
                return f"the stream {_name(status['stream_descriptor'])} is incomplete"
        return None

    def _row(self, record: dict[str, Any]) -> Row:
        stream, data = _name(record, "stream"), record["data"]
        key = {".".join(path): reduce(_child, path, data) for path in self._keys.get(stream, ())}
        return Row(stream, encode(data), key_of(key, tuple(key)))

    def _merge(self, state: dict[str, Any]) -> Any:
        if state.get("type") in (None, "LEGACY"):
            return state["data"]
        self._states[_owner(state)] = {
            key: state[key] for key in ("type", "stream", "global") if key in state
        }
        return list(self._states.values())


def _child(value: Any, name: str) -> Any:
    """Return the field `name` of `value`, or None if either is missing. Sources omit fields that are null."""
    return None if value is None else value.get(name)


def _name(stream: dict[str, Any], field: str = "name") -> str:
    return ".".join(filter(None, (stream.get("namespace"), stream[field])))


def _owner(state: dict[str, Any]) -> str | None:
    return _name(state["stream"]["stream_descriptor"]) if state["type"] == "STREAM" else None


def _without(streams: set[str], state: Any) -> Any:
    """Return an Airbyte state with the entries of the given streams removed. Both formats are handled: the
    legacy object, usually keyed by stream name, and the list of STREAM or GLOBAL states.
    """
    if not isinstance(state, list):
        return (
            {name: each for name, each in state.items() if name not in streams}
            if isinstance(state, dict)
            else state
        )
    for shared in (each["global"] for each in state if each["type"] == "GLOBAL"):
        shared["stream_states"] = [
            each
            for each in shared.get("stream_states") or ()
            if _name(each["stream_descriptor"]) not in streams
        ]
    return [each for each in state if _owner(each) not in streams]


def _configured(stream: dict[str, Any]) -> dict[str, Any]:
    has_cursor = stream.get("source_defined_cursor") or stream.get("default_cursor_field")
    is_incremental = has_cursor and "incremental" in stream.get("supported_sync_modes", ())
    return {
        "stream": stream,
        "sync_mode": "incremental" if is_incremental else "full_refresh",
        "destination_sync_mode": "append",
        "cursor_field": stream.get("default_cursor_field") or [],
        "primary_key": stream.get("source_defined_primary_key") or [],
    }
