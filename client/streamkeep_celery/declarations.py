"""The exchanges and queues that one connection has declared.

Declaring a work queue stores only its bindings. Its topic is created by the first task or worker.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from typing import Any

from kombu.exceptions import ChannelError

from streamkeep_celery import temporary
from streamkeep_celery.arguments import EXPIRES, MESSAGE_TTL, check_arguments, message_ttl_ms
from streamkeep_celery.cluster import Cluster
from streamkeep_celery.errors import RefusedError
from streamkeep_celery.mailboxes import Mailbox
from streamkeep_celery.names import OwnTopic
from streamkeep_celery.routes import (
    EXCHANGE_TYPES,
    Binding,
    is_for_mailbox,
    is_for_monitoring,
    is_for_results,
    is_worker_direct,
    topics_for,
)


class Declarations:
    """Knows which of a connection's queues are mailboxes. Its methods raise the SDK's errors."""

    def __init__(self, cluster: Cluster) -> None:
        self._first_cluster = cluster
        self._exchange_types: dict[str, str] = {}
        self._is_temporary: dict[str, bool] = {}
        self._mailboxes: dict[str, Mailbox] = {}
        self._consumed_temporary: set[str] = set()
        self._expiring: set[str] = set()

    @property
    def _cluster(self) -> Cluster:
        """A program may keep a producer across a fork."""
        first = self._first_cluster
        return first if first.pid == os.getpid() else Cluster.of(first.options)

    def declare_exchange(
        self, exchange: str, exchange_type: str, arguments: Mapping[str, Any] | None
    ) -> None:
        check_arguments(f"exchange {exchange!r}", arguments)
        if exchange_type not in EXCHANGE_TYPES:
            raise RefusedError(
                f"exchange {exchange!r} has the type {exchange_type!r}, but Streamkeep routes only by the "
                f"types {', '.join(sorted(EXCHANGE_TYPES))}"
            )
        self._exchange_types[exchange] = exchange_type

    def check_exchange(self, exchange: str) -> None:
        if exchange not in self._exchange_types and not self._bindings_of_exchange(exchange):
            raise not_found("exchange", exchange)

    def delete_exchange(self, exchange: str) -> None:
        self._exchange_types.pop(exchange, None)
        self._cluster.bindings.remove(self._bindings_of_exchange(exchange))

    def declare_queue(self, queue: str, arguments: Mapping[str, Any] | None, *, is_temporary: bool) -> None:
        # A mailbox ends with its consumer, and needs no expiry. Only a binding shows that this is one.
        honoured = [MESSAGE_TTL, EXPIRES] if is_temporary or is_for_monitoring(queue) else [MESSAGE_TTL]
        check_arguments(f"queue {queue!r}", arguments, *honoured)
        if is_temporary and is_for_results(queue):
            self._cluster.feeds.expect_results(queue)
            return
        self._is_temporary[queue] = is_temporary
        if is_for_monitoring(queue):  # As on Redis, a busy worker or monitor still gets all its messages.
            return
        (self._expiring.discard if (arguments or {}).get(EXPIRES) is None else self._expiring.add)(queue)
        if (ttl_ms := message_ttl_ms(queue, arguments)) is not None:
            self._cluster.bindings.ttls_ms[queue] = ttl_ms

    def _check_work_queue(self, queue: str) -> None:
        """Refuse what only a mailbox may be declared with."""
        if queue in self._expiring:
            check_arguments(f"queue {queue!r}", {EXPIRES: True})

    def has_queue(self, queue: str) -> bool:
        return queue in self._is_temporary

    def bind(self, queue: str, exchange: str, pattern: str) -> None:
        exchange_type = self._exchange_types.get(exchange, "direct")
        is_temporary = self._is_temporary.get(queue, False)
        if not is_for_mailbox(queue, exchange, exchange_type, is_temporary=is_temporary):
            self._check_work_queue(queue)
            self._cluster.bindings.declare(Binding(exchange, exchange_type, pattern, queue))
            return
        binding = Binding(exchange, exchange_type, pattern, None)
        self._cluster.feeds.bind(self._mailboxes.setdefault(queue, Mailbox(queue)), binding)
        if OwnTopic.BROADCAST in topics_for(binding):
            self._cluster.bindings.store([binding])

    def unbind(self, queue: str, exchange: str, pattern: str) -> None:
        def is_meant(binding: Binding) -> bool:
            return (binding.exchange, binding.pattern) == (exchange, pattern)

        if (mailbox := self._mailboxes.get(queue)) is not None:
            mailbox.bindings = [each for each in mailbox.bindings if not is_meant(each)]
        else:
            self._cluster.bindings.remove([each for each in self._bindings_of_queue(queue) if is_meant(each)])

    def mailbox(self, queue: str) -> Mailbox | None:
        """Return the queue's mailbox, or None for a work queue. Every use of a queue asks this first."""
        if queue in self._mailboxes:
            return self._mailboxes[queue]
        if is_for_results(queue) and not self.has_queue(queue) and not self._cluster.bindings.of_queue(queue):
            return self._cluster.feeds.results(queue)
        self._check_work_queue(queue)
        return None

    def note_consumer(self, queue: str) -> None:
        """Call this after joining a work queue."""
        if self._is_temporary.get(queue) or is_worker_direct(queue):
            self._consumed_temporary.add(queue)
            temporary.note_consumer(self._cluster, queue)

    def delete_queue(self, queue: str) -> int:
        """Remove a queue's bindings and messages, and return the number of those. A topic stays."""
        if (mailbox := self.mailbox(queue)) is not None:
            self._cluster.feeds.remove(mailbox)
            self._mailboxes.pop(queue, None)
            count = len(mailbox)
        else:
            count = self._cluster.topics.purge(queue)
            self._cluster.bindings.remove(self._bindings_of_queue(queue))
        self._is_temporary.pop(queue, None)
        self._expiring.discard(queue)
        self._cluster.bindings.ttls_ms.pop(queue, None)
        return count

    def close_mailbox(self, queue: str) -> None:
        """Stop filling a mailbox that has bindings. One for results outlasts its consumers."""
        if queue in self._mailboxes:
            self.delete_queue(queue)

    def close(self) -> None:
        """Call this after closing the connection's channels."""
        consumed, self._consumed_temporary = self._consumed_temporary, set()
        temporary.delete_unused(self._cluster, consumed, are_own=True)
        for queue in list(self._mailboxes):
            self.close_mailbox(queue)

    def _bindings_of_exchange(self, exchange: str) -> list[Binding]:
        return [each for each in self._cluster.bindings.known() if each.exchange == exchange]

    def _bindings_of_queue(self, queue: str) -> list[Binding]:
        return [each for each in self._cluster.bindings.known() if each.queue == queue]


class Declared(Sequence[Any]):
    """AMQP's answer to a declaration: the queue's name, and the numbers of its messages and consumers.

    It counts only when it is asked to, because that takes requests and a right that most callers lack.
    """

    def __init__(self, queue: str, count: Callable[[], tuple[int, int]]) -> None:
        self.queue, self._count = queue, cache(count)

    @property
    def message_count(self) -> int:
        return self._count()[0]

    @property
    def consumer_count(self) -> int:
        return self._count()[1]

    def __getitem__(self, index: Any) -> Any:
        return self.queue if index == 0 else (self.queue, *self._count())[index]

    def __len__(self) -> int:
        return 3


def not_found(kind: str, name: str) -> Exception:
    """Return AMQP's error for a passive declaration of something that does not exist."""
    error: Exception = ChannelError(f"NOT_FOUND - no {kind} {name!r}", None, f"Channel.{kind}_declare", "404")
    return error
