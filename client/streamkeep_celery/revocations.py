"""Which tasks are revoked, by the records of the topic for revocations. This module performs no I/O.

Celery's workers remember a revocation for hours, and only while one of them runs. That is not enough for a
task that waits in the log through a deployment, so they are stored too. A record's key names what is revoked.
"""

from __future__ import annotations

import hashlib
import json
from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Any

RETRY_GRACE_MS = 3 * 3_600_000
"""A revoked id also covers a task that is sent this much later, such as a retry, as it does in Celery."""

_DIGEST_BYTES, _TIME_BYTES = 10, 6
"""An entry is the digest of a key, and the time of its revocation in milliseconds."""


def keys_of_command(command: object) -> list[bytes]:
    """Return the keys of what a command revokes on all workers."""
    if not isinstance(command, dict) or command.get("destination") or command.get("pattern"):
        return []
    arguments = command.get("arguments") or {}
    if command.get("method") in ("revoke", "terminate"):
        return [_key("id", each) for each in _listed(arguments.get("task_id"))]
    if command.get("method") == "revoke_by_stamped_headers":
        stamps = arguments.get("headers")
        if isinstance(stamps, list):  # `celery control` passes them as NAME=VALUE.
            return [_key("stamp", *str(each).split("=")[:2]) for each in stamps]
        return list(_stamp_keys(stamps))
    return []


class Revocations:
    """A set that takes 16 bytes for each revocation, since a year can bring millions."""

    def __init__(self) -> None:
        self._buckets: defaultdict[int, bytearray] = defaultdict(bytearray)

    def add(self, key: bytes, time_ms: int) -> None:
        bucket, digest = _place(key)
        self._buckets[bucket] += digest + min(max(time_ms, 0), 256**_TIME_BYTES - 1).to_bytes(_TIME_BYTES)

    def cover(self, task: Mapping[str, Any], sent_ms: int) -> bool:
        """Return whether the task with these fields, which was sent at this time, is revoked."""
        if not self._buckets:
            return False
        if self._is_revoked_since(_key("id", task.get("id")), sent_ms - RETRY_GRACE_MS):
            return True
        # A stamp may be used for ever, so only the tasks that have it already are revoked.
        return any(self._is_revoked_since(key, sent_ms) for key in _stamp_keys(task.get("stamps")))

    def _is_revoked_since(self, key: bytes, time_ms: int) -> bool:
        bucket, digest = _place(key)
        entries = self._buckets.get(bucket, b"")
        latest = entries.rfind(digest)
        start = latest + _DIGEST_BYTES
        return latest >= 0 and int.from_bytes(entries[start : start + _TIME_BYTES]) >= time_ms


def _place(key: bytes) -> tuple[int, bytes]:
    digest = hashlib.sha256(key).digest()
    return int.from_bytes(digest[-2:]) % 4_096, digest[:_DIGEST_BYTES]


def _key(*parts: object) -> bytes:
    return json.dumps([str(part) for part in parts]).encode()


def _stamp_keys(stamps: object) -> Iterator[bytes]:
    for name, values in stamps.items() if isinstance(stamps, Mapping) else ():
        for value in _listed(values):
            yield _key("stamp", name, value)


def _listed(given: object) -> list[object]:
    if isinstance(given, list | tuple | set):
        return list(given)
    return [] if given is None else [given]
