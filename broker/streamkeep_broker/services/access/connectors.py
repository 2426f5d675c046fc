"""Audits changes to connectors, which reach a broker as plain records of Connect's control topic.

The broker does this, and not `streamctl`, because any client that may write to the topic can make a change.
`streamkeep.connect.control.state` defines the records.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial
from urllib.parse import unquote

from streamkeep_broker.replication.leading.pending_appends import PendingAppend
from streamkeep_common.access.audit import MAX_REQUEST_BYTES, MAX_TEXT
from streamkeep_common.access.control import AccessControl
from streamkeep_common.errors import CorruptDataError
from streamkeep_common.records.decode import decode_records
from streamkeep_common.records.frame import Envelope
from streamkeep_common.seams import CallInfo
from streamkeep_common.topics import CONNECT_TOPIC

AuditWhenDone = Callable[[PendingAppend], None]

_ENTRY_FIELDS = ("id", "version", "wanted", "runner")
_DEFINITION_FIELDS = ("connector", "topics", "topic_pattern", "dead_letters")
"""The others, `config` and `transform` above all, can hold secrets."""


def audit_when_done(access: AccessControl, info: CallInfo, batch: Envelope, payload: bytes) -> AuditWhenDone:
    """Return what to call with the outcome of a batch for the control topic."""
    # The grounds are taken now, because the ACLs may change while the batch is being replicated.
    return partial(_audit, access.write_auditor(info, CONNECT_TOPIC), batch, payload)


def _audit(
    write: Callable[[dict[str, object], str], None] | None,
    batch: Envelope,
    payload: bytes,
    pending: PendingAppend,
) -> None:
    if write is None or pending.base_offset < 0:  # Only a batch that was stored is known to be well formed.
        return
    request: dict[str, object] = {"offset": pending.base_offset}
    try:
        records = decode_records(batch, payload, MAX_REQUEST_BYTES)
    except CorruptDataError:
        request["omitted_bytes"] = len(payload)
    else:
        if not (changes := list(filter(None, map(change_in, records.keys or (), records.values)))):
            return
        request["changes"] = changes
    write(request, "ok" if pending.error is None else "unknown")


def change_in(key: bytes | None, value: bytes | None) -> dict[str, object] | None:
    """Describe a record for the audit log, or return None if it only says how tasks are doing."""
    match (key or b"")[:MAX_TEXT].decode(errors="replace").split("/"):
        case ["connector", name] if value is None:
            return {"change": "remove", "name": name}
        case ["connector", name]:
            entry = _object(value)
            definition = _selected(entry.get("definition"), _DEFINITION_FIELDS)
            return {"change": "set", "name": name, **_selected(entry, _ENTRY_FIELDS), **definition}
        case ["cleaned", connector_id] if value is not None:
            return {"change": "cleaned", "id": connector_id}
        case ["recopy", connector_id, topic] if value is not None:
            options = _selected(_object(value), ("deletes_uncertain",))
            return {"change": "recopy", "id": connector_id, "topic": unquote(topic), **options}
        case ["notice", connector_id, subject] if _object(value).get("is_dismissed"):
            return {"change": "dismiss", "id": connector_id, "notice": unquote(subject)}
    return None


def _object(value: bytes | None) -> dict[str, object]:
    """Workers ignore a malformed value. Its key is still audited."""
    try:
        parsed = json.loads(value or b"{}")
    except (ValueError, RecursionError):
        return {}
    return parsed if isinstance(parsed, dict) else {}


def _selected(fields: object, names: tuple[str, ...]) -> dict[str, object]:
    if not isinstance(fields, dict):
        return {}
    return {name: fields[name] for name in names if _is_plain(fields.get(name)) and fields[name] != ""}


def _is_plain(value: object) -> bool:
    if isinstance(value, list):
        return all(isinstance(each, str) for each in value)
    return isinstance(value, str | int)
