"""The bindings and revocations that processes share through topics."""

from __future__ import annotations

import json
import logging
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from typing import Any

from kombu.exceptions import OperationalError

from streamkeep.blocking import Client, Consumer, Record
from streamkeep.errors import AuthorizationFailedError, StreamkeepError
from streamkeep_celery.deadlines import within
from streamkeep_celery.errors import BindingTimeoutError, RefusedError
from streamkeep_celery.names import OwnTopic
from streamkeep_celery.revocations import Revocations
from streamkeep_celery.routes import Binding, implied_binding
from streamkeep_celery.topics import Topics

FETCH_BUFFER_BYTES = 1024 * 1024
LOOKUP_TIMEOUT_S = 2.0
REVOCATIONS_AGE_S = 5.0
"""How old a worker's copy may be. It hears of later revocations through Celery's own command."""

_logger = logging.getLogger(__name__)


class _Copy(ABC):
    """This process's copy of what a topic stores. It reads only when it is asked to catch up."""

    def __init__(self, client: Client, topics: Topics, own: OwnTopic) -> None:
        self._client, self._topics, self._own = client, topics, own
        self._lock = threading.Lock()
        self._consumer: Consumer[bytes, bytes] | None = None
        self._read_s = float("-inf")

    def close(self) -> None:
        consumer, self._consumer = self._consumer, None
        if consumer is not None:
            consumer.close()

    @abstractmethod
    def _apply(self, record: Record[bytes, bytes]) -> None:
        """Add the next record to the copy."""

    @abstractmethod
    def _clear(self) -> None:
        """Empty the copy, because the topic is read from its start."""

    def _catch_up(self, max_age_s: float) -> None:
        """Apply all records that were stored until `max_age_s` ago. The caller holds the lock."""
        if (now_s := time.monotonic()) - self._read_s < max_age_s:
            return
        # A missing topic is created instead of taken for empty, because one that ACLs hide looks the same.
        self._topics.with_own(self._own, self._read_to_end)
        self._read_s = now_s

    def _read_to_end(self, topic: str) -> None:
        try:
            if (consumer := self._consumer) is None:
                consumer = Consumer(self._client, reset="earliest", fetch_buffer_bytes=FETCH_BUFFER_BYTES)
                self._consumer = consumer
                self._clear()
                consumer.assign([(topic, 0)], start="earliest")
            for record in consumer.records(until=consumer.end_offsets([(topic, 0)])):
                self._apply(record)
        except BaseException:  # The position is in doubt, so the next call starts over.
            self.close()
            raise


class Bindings(_Copy):
    """The bindings that this process has declared, and those that any process has stored."""

    def __init__(self, client: Client, topics: Topics) -> None:
        super().__init__(client, topics, OwnTopic.BINDINGS)
        self.ttls_ms: dict[str, int] = {}
        """The `message_ttl` of the queues that this process has declared with one."""
        self._declared: dict[Binding, None] = {}
        self._stored: dict[Binding, int] = {}
        """The timestamp of each binding's latest record."""
        self._refused: set[Binding] = set()
        self._private: set[Binding] = set()
        """The declared bindings that this client may not store."""

    def declare(self, binding: Binding) -> None:
        """Store the binding, so that all senders use it. Without the rights, only this process does."""
        self._declared[binding] = None
        if binding in self._private or binding == implied_binding(binding.exchange, binding.pattern):
            return
        try:
            if not self._is_known_to_be_stored(binding):
                self.write([binding])
        except (AuthorizationFailedError, RefusedError) as error:
            self._private.add(binding)
            # Every caller declares the direct binding of its queue, although it sends to the queue's name.
            _logger.log(
                logging.INFO if binding.exchange_type == "direct" else logging.WARNING,
                "other senders to exchange '%s' miss queue '%s' until a worker declares it, because this "
                "client may not store its binding: %s",
                binding.exchange,
                binding.queue,
                error,
            )

    def _is_known_to_be_stored(self, binding: Binding) -> bool:
        """An outage is no error here: writing does no harm, and waits as long as sending a task does."""

        def look_up() -> bool:
            with self._lock:
                self._catch_up(0)
                return binding in self._stored

        try:
            return within(LOOKUP_TIMEOUT_S, look_up)
        except TimeoutError:
            return False
        except StreamkeepError as error:
            if error.retriable:
                return False
            raise

    def of_queue(self, queue: str) -> list[Binding]:
        return [each for each in list(self._declared) if each.queue == queue]

    def matching(self, exchange: str, routing_key: str, *, max_age_s: float) -> list[Binding]:
        known = self.known(max_age_s=max_age_s)
        if (implied := implied_binding(exchange, routing_key)) is not None:
            known.add(implied)
        return [each for each in known if each.matches(exchange, routing_key)]

    def known(self, *, max_age_s: float = 0) -> set[Binding]:
        with self._lock:
            self._catch_up(max_age_s)
            return {*self._stored, *list(self._declared)}

    def store(self, bindings: Iterable[Binding]) -> None:
        with self._lock:
            self._catch_up(0)
            missing = [each for each in bindings if each not in self._stored]
        if missing:
            self.write(missing)

    def write(self, bindings: list[Binding]) -> None:
        """Store the bindings, even if they are stored already."""
        try:
            self._topics.send_records(self._own, {json.dumps(each).encode(): b"" for each in bindings})
        except RefusedError:
            raise
        except OperationalError as error:
            raise BindingTimeoutError(str(error)) from error

    def timestamps_ms(self) -> dict[Binding, int]:
        """Return when each stored binding was last written."""
        with self._lock:
            self._catch_up(0)
            return dict(self._stored)

    def share(self, bindings: Iterable[Binding]) -> None:
        """Store the bindings that route a task, because its worker sends each retry by the same route."""
        unshared = [
            each
            for each in bindings
            if each not in self._stored
            and each not in self._refused
            and each != implied_binding(each.exchange, each.pattern)
        ]
        if not unshared:
            return
        try:
            self.store(unshared)
        except AuthorizationFailedError as error:
            self._refused.update(unshared)
            _logger.warning(
                "tasks that exchange '%s' routes to queue '%s' cannot be retried, because no worker has "
                "declared that binding, and this client may not store it; add the queue with its exchange "
                "and routing key to the workers' task_queues (%s)",
                unshared[0].exchange,
                unshared[0].queue,
                error.message,
            )

    def remove(self, bindings: list[Binding]) -> None:
        for each in bindings:
            self._declared.pop(each, None)
        with self._lock:
            self._catch_up(0)
            stored = self._stored.keys() & bindings
        if stored:
            self._topics.send_records(self._own, {json.dumps(each).encode(): None for each in stored})

    def _clear(self) -> None:
        self._stored.clear()

    def _apply(self, record: Record[bytes, bytes]) -> None:
        match _parsed(record.key):
            case [str(exchange), str(exchange_type), str(pattern), str() | None as queue]:
                binding = Binding(exchange, exchange_type, pattern, queue)
                if record.value is None:
                    self._stored.pop(binding, None)
                else:
                    self._stored[binding] = record.timestamp_ms
            case _:
                _logger.warning(
                    "offset %d of '%s' is no binding, and is ignored", record.offset, record.topic
                )


def _parsed(key: bytes | None) -> object:
    try:
        return json.loads(key or b"")
    except (ValueError, RecursionError):
        return None


class StoredRevocations(_Copy):
    """The revocations of the last year. A worker reads them when it gets its first task."""

    def __init__(self, client: Client, topics: Topics) -> None:
        super().__init__(client, topics, OwnTopic.REVOKED)
        self._revocations = Revocations()

    def store(self, keys: Iterable[bytes]) -> None:
        if records := dict.fromkeys(keys, b""):
            self._topics.send_records(self._own, records)

    def cover(self, task: Mapping[str, Any], sent_ms: int) -> bool:
        """Return whether the task with these fields, which was sent at this time, is revoked."""
        with self._lock:
            self._catch_up(REVOCATIONS_AGE_S)
            return self._revocations.cover(task, sent_ms)

    def _clear(self) -> None:
        self._revocations = Revocations()

    def _apply(self, record: Record[bytes, bytes]) -> None:
        self._revocations.add(record.key or b"", record.timestamp_ms)
