"""A kombu message as the value of a record, and what its outside tells. This module performs no I/O.

The value is the JSON document that kombu's other transports store, except that a body which is text stays
readable. Workers of every release read it.
"""

from __future__ import annotations

import base64
import json as plain_json
import math
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from amqp import Message
from kombu.utils import json

Envelope = dict[str, Any]
"""It has the keys `body`, `content-type`, `content-encoding`, `headers` and `properties`."""

_KNOWN_PROPERTIES = {"body_encoding", "delivery_info", *(name for name, _type in Message.PROPERTIES)}
_TRANSIENT = 1
"""AMQP's delivery mode for a message that may be lost."""
MIN_TTL_MS = 100
"""A shorter time to live asks for a consumer that is waiting. Reaching even that one takes a flush."""
_UNESCAPED = "unescaped-json"
"""The encoding of a JSON body whose `\\uXXXX` are stored as characters, which takes under a third of the
space. A reader that does not know this name takes the body as it is, and parses the same values from it.
"""


def encode(envelope: Envelope) -> bytes:
    body, encoding = _stored_body(envelope)
    properties = {**envelope["properties"], "body_encoding": encoding}
    try:
        return _as_json({**envelope, "body": body, "properties": properties})
    except TypeError:
        # Celery passes any unknown option of a call as a property. RabbitMQ's transport drops those too.
        known = {name: value for name, value in properties.items() if name in _KNOWN_PROPERTIES}
        return _as_json({**envelope, "body": body, "properties": known})


def _as_json(document: Envelope) -> bytes:
    text: str = json.dumps(document, ensure_ascii=False)
    return text.encode(errors="backslashreplace")  # For a lone surrogate, that is JSON's own escape.


def _stored_body(envelope: Envelope) -> tuple[str, str]:
    """Return the body as text, and the name of its encoding."""
    if not isinstance(body := envelope["body"], str):
        return base64.b64encode(body).decode(), "base64"
    kind = envelope.get("content-type"), envelope.get("content-encoding")
    if kind == ("application/json", "utf-8") and "\\u" in body:
        with suppress(ValueError, RecursionError):  # No JSON, or it has a lone surrogate.
            values = plain_json.loads(body)
            if plain_json.dumps(values) == body:  # The reader can then restore every byte.
                return plain_json.dumps(values, ensure_ascii=False).encode().decode(), _UNESCAPED
    return body, "utf-8"


def _sent_body(stored: str, encoding: object) -> bytes:
    if encoding == "base64":
        return base64.b64decode(stored)
    return (plain_json.dumps(plain_json.loads(stored)) if encoding == _UNESCAPED else stored).encode()


def decode(value: bytes | None) -> Envelope:
    """Raises ValueError if the value is no message. The body becomes bytes, and is not deserialized."""
    try:
        envelope: Envelope = json.loads(value or b"")
        properties = envelope["properties"]
        envelope["body"] = _sent_body(envelope["body"], properties.pop("body_encoding", None))
        envelope["headers"] = {**(envelope.get("headers") or {})}
        properties["delivery_info"] = {**properties.get("delivery_info", {})}
    except Exception as error:  # kombu's JSON calls the decoder of any registered type.
        raise ValueError(f"the record is not a message of kombu: {error!r}") from error
    return envelope


def is_task(envelope: Envelope) -> bool:
    if "task" in envelope["headers"]:
        return True
    # Celery's first protocol has no headers. Its tasks have these two properties, but so has any request.
    if "reply_to" not in envelope["properties"] or "correlation_id" not in envelope["properties"]:
        return False
    return not _is_plain_json(envelope) or "task" in task_fields(envelope)


def _is_plain_json(envelope: Envelope) -> bool:
    return envelope.get("content-type") == "application/json" and "compression" not in envelope["headers"]


def is_reply(envelope: Envelope) -> bool:
    return "correlation_id" in envelope["properties"] and not is_task(envelope)


def is_event(envelope: Envelope) -> bool:
    """This also knows the events of a renamed `event_exchange`."""
    is_transient = envelope["properties"].get("delivery_mode") == _TRANSIENT
    return is_transient and "hostname" in envelope["headers"] and not is_task(envelope)


def with_ttl(envelope: Envelope, queue_ttl_ms: int | None) -> Envelope:
    """Return the message with its queue's time to live, which its consumer may not have declared."""
    if queue_ttl_ms is None:
        return envelope
    expiration = str(int(min(queue_ttl_ms, _ttl_ms(envelope))))
    return {**envelope, "properties": {**envelope["properties"], "expiration": expiration}}


def has_expired(envelope: Envelope, sent_ms: int, now_ms: float, queue_ttl_ms: int | None) -> bool:
    """Return whether the message has waited for too long. The wait for an ETA does not count."""
    ttl_ms = min(_ttl_ms(envelope), math.inf if queue_ttl_ms is None else queue_ttl_ms)
    if now_ms - sent_ms <= max(ttl_ms, MIN_TTL_MS):
        return False
    if is_task(envelope) and task_fields(envelope).get("expires"):
        return False  # Celery discards it, and reports it as revoked. Otherwise its result would never come.
    eta = eta_of(envelope)
    return eta is None or now_ms - eta.timestamp() * 1_000 > max(ttl_ms, MIN_TTL_MS)


def _ttl_ms(envelope: Envelope) -> float:
    try:
        return int(envelope["properties"].get("expiration"))
    except (TypeError, ValueError, OverflowError):
        return math.inf


def eta_of(envelope: Envelope) -> datetime | None:
    """Return when a task is due, or None if it has no ETA that can be read. Its worker deals with those."""
    return _time_in(task_fields(envelope).get("eta")) if is_task(envelope) else None


def _time_in(text: Any) -> datetime | None:
    try:
        time = datetime.fromisoformat(text or "")
    except (TypeError, ValueError):
        return None
    return time.replace(tzinfo=UTC) if time.utcoffset() is None else time  # as Celery's worker does


def task_fields(envelope: Envelope) -> dict[str, Any]:
    """Return a task's `id`, `eta` and other fields. The first protocol has them in the body, which is read
    only if it is plain JSON.
    """
    headers: dict[str, Any] = envelope["headers"]
    if "task" in headers or not _is_plain_json(envelope):
        return headers
    try:
        body = json.loads(envelope["body"])
    except ValueError:
        return headers
    return body if isinstance(body, dict) else headers
