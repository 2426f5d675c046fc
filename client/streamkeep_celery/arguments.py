"""Checks the arguments of queues, exchanges and consumers. This module performs no I/O.

An argument is honoured, or only tunes RabbitMQ, or is refused. An unknown one is refused, since it may change
results.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from streamkeep_celery.errors import RefusedError

MESSAGE_TTL, EXPIRES = "x-message-ttl", "x-expires"

_HARMLESS = frozenset(
    {
        "x-cancel-on-ha-failover",
        "x-consumer-timeout",
        "x-ha-policy",
        "x-max-in-memory-bytes",
        "x-max-in-memory-length",
        "x-max-priority",  # As on Redis, a queue has priorities without it.
        "x-queue-leader-locator",
        "x-queue-master-locator",
        "x-queue-mode",
        "x-queue-version",
        "x-quorum-initial-group-size",
    }
)
_NO_LIMIT = "a queue here has no limit, and drops no message to make room"
_DEAD_LETTERS = "a rejected message becomes a dead letter, which `streamctl queue dead` lists"
_INSTEAD = {
    EXPIRES: "a queue stays until it is deleted, and one with auto_delete until it is empty and unused",
    "x-max-length": _NO_LIMIT,
    "x-max-length-bytes": _NO_LIMIT,
    "x-overflow": _NO_LIMIT,
    "x-dead-letter-exchange": _DEAD_LETTERS,
    "x-dead-letter-routing-key": _DEAD_LETTERS,
    "x-single-active-consumer": "all consumers of a queue get messages, so run only one",
    "alternate-exchange": "a task without a route is an error for its sender",
}


def check_arguments(owner: str, arguments: Mapping[str, Any] | None, *honoured: str) -> None:
    """Raise RefusedError for the arguments that would be ignored. `owner` is, for example, "queue 'mail'"."""
    if refused := [
        _explained(name)
        for name, value in (arguments or {}).items()
        if name not in honoured and not _is_harmless(name, value)
    ]:
        raise RefusedError(
            f"{owner} has arguments that Streamkeep does not honour, so remove them: {'; '.join(refused)}"
        )


def message_ttl_ms(queue: str, arguments: Mapping[str, Any] | None) -> int | None:
    ttl_ms = (arguments or {}).get(MESSAGE_TTL)
    if ttl_ms is not None and not (isinstance(ttl_ms, int | float) and 0 <= ttl_ms < 2**63):
        raise RefusedError(f"{MESSAGE_TTL} of queue {queue!r} must be 0 or more milliseconds, not {ttl_ms!r}")
    return None if ttl_ms is None else int(ttl_ms)


def _is_harmless(name: str, value: object) -> bool:
    if name == "x-queue-type":
        return value in ("classic", "quorum")  # Every consumer of a stream gets every message.
    return name in _HARMLESS or value is None


def _explained(name: str) -> str:
    in_kombu = name.removeprefix("x-").replace("-", "_")
    if in_kombu in ("expires", "max_length", "max_length_bytes"):
        return f"{name}, or {in_kombu} ({_INSTEAD[name]})"
    return f"{name} ({_INSTEAD[name]})" if name in _INSTEAD else name
