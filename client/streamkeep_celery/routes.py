"""Decides where a message goes, by AMQP's exchanges and bindings. This module performs no I/O.

Most queues are work queues. The others, such as a worker's queue for commands, belong to one connection and
last only as long. They are called mailboxes here, and get their messages from a topic that they all read.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from streamkeep_celery.names import OwnTopic

EXCHANGE_TYPES = frozenset({"direct", "topic", "fanout"})
EVENTS_EXCHANGE = "celeryev"
_CONTROL_ENDING = ".pidbox"
_REPLY_BEGINNING = "reply."
_WORKER_EVENTS = "worker."
_DIRECT_EXCHANGE, _DIRECT_ENDING = "C.dq2", ".dq2"
"""With `worker_direct`, each worker has a queue that is named after it, and bound to this exchange."""
_NAME_OF_A_THREAD = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-3[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}")
"""kombu's `oid_from` returns a UUID of version 3. Random names have version 4."""


class Binding(NamedTuple):
    """A rule that sends some messages of an exchange to a work queue. `queue` is None for mailboxes."""

    exchange: str
    exchange_type: str
    pattern: str
    queue: str | None

    def matches(self, exchange: str, routing_key: str) -> bool:
        if exchange != self.exchange:
            return False
        if self.exchange_type == "topic":
            return _matches_words(self.pattern.split("."), routing_key.split("."))
        return self.exchange_type == "fanout" or routing_key == self.pattern


def _matches_words(pattern: list[str], words: list[str]) -> bool:
    """`*` stands for one word, and `#` for any number of them."""
    ends = {0}  # The numbers of words that the pattern so far can stand for.
    for part in pattern:
        if part == "#":
            ends = set(range(min(ends), len(words) + 1))
        else:
            ends = {end + 1 for end in ends if end < len(words) and part in ("*", words[end])}
        if not ends:
            return False
    return len(words) in ends


def builtin_topic(exchange: str, routing_key: str) -> OwnTopic | None:
    """Return the topic for a message to one of Celery's own exchanges, which need no stored bindings."""
    if exchange == EVENTS_EXCHANGE:
        return OwnTopic.CONTROL if routing_key.startswith(_WORKER_EVENTS) else OwnTopic.EVENTS
    if exchange.endswith(_CONTROL_ENDING):
        return OwnTopic.REPLIES if exchange.startswith(_REPLY_BEGINNING) else OwnTopic.CONTROL
    return None


def is_command(exchange: str) -> bool:
    return builtin_topic(exchange, "") is OwnTopic.CONTROL


def is_for_results(queue: str) -> bool:
    """Return whether `rpc://` would give this name to the queue of a calling thread."""
    return _NAME_OF_A_THREAD.fullmatch(queue) is not None


def is_for_monitoring(queue: str) -> bool:
    """Return whether this is one of Celery's queues for commands, their answers, or events."""
    return queue.endswith(_CONTROL_ENDING) or queue.startswith(f"{EVENTS_EXCHANGE}.")


def is_worker_direct(queue: str) -> bool:
    return queue.endswith(_DIRECT_ENDING) and "@" in queue


def implied_binding(exchange: str, routing_key: str) -> Binding | None:
    """Return the route to a worker's own queue, which holds even while that worker is being replaced."""
    if exchange == _DIRECT_EXCHANGE and is_worker_direct(queue := routing_key + _DIRECT_ENDING):
        return Binding(exchange, "direct", routing_key, queue)
    return None


def is_for_mailbox(queue: str, exchange: str, exchange_type: str, *, is_temporary: bool) -> bool:
    """Return whether this binding makes its queue a mailbox.

    Other temporary queues are work queues, because their messages must wait for a consumer.
    """
    if builtin_topic(exchange, "") is not None:
        return True
    return is_temporary and (exchange_type == "fanout" or queue.startswith(f"{EVENTS_EXCHANGE}."))


def topics_for(binding: Binding) -> set[OwnTopic]:
    """Return the topics that can have messages for a mailbox with this binding."""
    topic = builtin_topic(binding.exchange, binding.pattern) or OwnTopic.BROADCAST
    return {topic, OwnTopic.CONTROL} if topic is OwnTopic.EVENTS else {topic}
