"""AMQP's channel methods, which kombu calls."""

from __future__ import annotations

import itertools
import logging
import os
import time
import uuid
from collections import defaultdict
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple, Protocol

from amqp.protocol import queue_declare_ok_t
from kombu.exceptions import OperationalError
from kombu.transport import base

from streamkeep.errors import AuthorizationFailedError, UnknownTopicError
from streamkeep_celery import envelopes
from streamkeep_celery.arguments import check_arguments
from streamkeep_celery.cluster import Cluster
from streamkeep_celery.deadlines import within
from streamkeep_celery.declarations import Declarations, Declared, not_found
from streamkeep_celery.doorbell import Doorbell
from streamkeep_celery.envelopes import Envelope
from streamkeep_celery.errors import ClusterUnavailableError, RefusedError, as_kombu_errors
from streamkeep_celery.getting import Getter
from streamkeep_celery.intake import Intake, Subscription, Ticket
from streamkeep_celery.letters import Letter
from streamkeep_celery.mailboxes import Mailbox
from streamkeep_celery.publishing import publish
from streamkeep_celery.routes import is_for_monitoring
from streamkeep_celery.sides import Ordering
from streamkeep_celery.tasks import Outcome, Task, store_outcomes

Settle = Callable[[Outcome], None]

_logger = logging.getLogger(__name__)
_channel_ids = itertools.count(1)


class Connection(Protocol):
    """What a channel needs of its connection. `client` is kombu's object for it."""

    client: Any
    cluster: Cluster
    declarations: Declarations
    doorbell: Doorbell
    ordering: Ordering
    channels: list[Channel]


class _Consumer(NamedTuple):
    queue: str
    source: Mailbox | Subscription
    callback: Callable[[Any], None]
    needs_ack: bool


class Channel(base.StdChannel):
    """The consumers that share a prefetch count, and the messages that they have not acknowledged."""

    Message = base.Message

    def __init__(self, connection: Connection) -> None:
        self.connection: Connection | None = connection
        """kombu takes None to mean that the channel is closed."""
        self.channel_id = next(_channel_ids)
        self.events: defaultdict[str, set[object]] = defaultdict(set)
        self._cluster, self._declarations = connection.cluster, connection.declarations
        self._client, self._ring = connection.client, connection.doorbell.ring
        self._ordering = connection.ordering
        self._intake = Intake(self._cluster, self._ordering, self._ring)
        self._consumers: dict[str, _Consumer] = {}
        self._getters: dict[str, Getter] = {}
        self._unacknowledged: dict[int, Settle] = {}
        self._tags = itertools.count(1)

    def close(self) -> None:
        connection, self.connection = self.connection, None
        # A forked child closes the connections that it has inherited, which must not disturb the parent.
        if connection is None or self._cluster.pid != os.getpid():
            return
        connection.channels.remove(self)
        for tag in list(self._consumers):
            self.basic_cancel(tag)
        self._unacknowledged.clear()
        self._intake.close()
        for getter in self._getters.values():
            getter.close()

    # --- exchanges and queues ---

    @as_kombu_errors()
    def exchange_declare(self, exchange: str, type: str = "", *, passive: bool = False, **flags: Any) -> None:  # noqa: A002
        if passive:
            self._declarations.check_exchange(exchange)
        else:
            self._declarations.declare_exchange(exchange, type or "direct", flags.get("arguments"))

    @as_kombu_errors()
    def exchange_delete(self, exchange: str, **_: Any) -> None:
        self._client.declared_entities.clear()
        self._declarations.delete_exchange(exchange)

    def prepare_queue_arguments(self, arguments: dict[str, Any], **options: Any) -> dict[str, Any]:
        prepared: dict[str, Any] = base.to_rabbitmq_queue_arguments(arguments, **options)
        return prepared

    @as_kombu_errors()
    def queue_declare(self, queue: str = "", *, passive: bool = False, **flags: Any) -> Any:
        if passive:
            return queue_declare_ok_t(queue, *self._count(queue))
        queue = queue or f"amq.gen-{uuid.uuid4()}"
        is_temporary = bool(flags.get("auto_delete") or flags.get("exclusive"))
        self._declarations.declare_queue(queue, flags.get("arguments"), is_temporary=is_temporary)
        return Declared(queue, partial(self._count, queue))

    @as_kombu_errors()
    def _count(self, queue: str) -> tuple[int, int]:
        if (mailbox := self._declarations.mailbox(queue)) is not None:
            return len(mailbox), 0
        if is_for_monitoring(queue) and self._declarations.has_queue(queue):
            return 0, 0  # Each worker asks this before it binds its mailbox.
        try:
            return self._cluster.topics.count(queue)
        except UnknownTopicError:
            if not self._declarations.has_queue(queue):
                raise not_found("queue", queue) from None
            return 0, 0

    @as_kombu_errors()
    def queue_bind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        self._declarations.bind(queue, exchange, routing_key or "")

    @as_kombu_errors()
    def queue_unbind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        self._client.declared_entities.clear()
        self._declarations.unbind(queue, exchange, routing_key or "")

    @as_kombu_errors()
    def queue_purge(self, queue: str, **_: Any) -> int:
        if (mailbox := self._declarations.mailbox(queue)) is not None:
            return sum(1 for _ in iter(mailbox.get, None))
        return self._cluster.topics.purge(queue)

    @as_kombu_errors()
    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any) -> int:  # noqa: FBT001
        if if_unused or if_empty:
            messages, consumers = self._count(queue)
            if (if_unused and consumers) or (if_empty and messages):
                return 0
        self._client.declared_entities.clear()
        return self._declarations.delete_queue(queue)

    # --- publishing ---

    def prepare_message(  # noqa: PLR0917 - kombu passes them by position
        self,
        body: str | bytes,
        priority: int | None = None,
        content_type: str | None = None,
        content_encoding: str | None = None,
        headers: dict[str, Any] | None = None,
        properties: dict[str, Any] | None = None,
    ) -> Envelope:
        return {
            "body": body,
            "content-type": content_type,
            "content-encoding": content_encoding,
            "headers": headers or {},
            "properties": {"priority": priority or 0, **(properties or {})},
        }

    @as_kombu_errors()
    def basic_publish(
        self, message: Envelope, exchange: str = "", routing_key: str = "", **flags: Any
    ) -> None:
        exchange, routing_key, properties = exchange or "", routing_key or "", message["properties"]
        properties["delivery_info"] = {"exchange": exchange, "routing_key": routing_key}
        cluster = self._cluster
        if cluster.pid != os.getpid():  # The program has kept a producer across a fork.
            cluster = Cluster.of(cluster.options)
        if reply_to := properties.get("reply_to"):
            cluster.feeds.keep_results(reply_to)
        is_mandatory = bool(flags.get("mandatory"))
        send = partial(publish, cluster, message, exchange, routing_key, is_mandatory=is_mandatory)
        if timeouts_s := [each for each in (flags.get("timeout"), flags.get("confirm_timeout")) if each]:
            _send_within(min(timeouts_s), send)
        else:
            send()

    # --- consuming ---

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, *_: object, **__: object) -> None:  # noqa: ARG002
        self._intake.set_limit(prefetch_count or 0)

    @as_kombu_errors()
    def basic_consume(
        self, queue: str, *, no_ack: bool, callback: Callable[[Any], None], consumer_tag: str, **flags: Any
    ) -> str:
        check_arguments(f"the consumer of queue {queue!r}", flags.get("arguments"))
        source: Mailbox | Subscription | None = self._declarations.mailbox(queue)
        if isinstance(source, Mailbox):
            source.on_change = self._ring
        else:
            source = self._intake.add(queue, consumer_tag)
        self._consumers[consumer_tag] = _Consumer(queue, source, callback, not no_ack)
        if not isinstance(source, Mailbox):
            self._declarations.note_consumer(queue)
        self._ring()
        return consumer_tag

    def basic_cancel(self, consumer_tag: str, **_: Any) -> None:
        if (consumer := self._consumers.pop(consumer_tag, None)) is None or self._cluster.pid != os.getpid():
            return
        if isinstance(consumer.source, Subscription):
            self._intake.cancel(consumer.source)
        else:
            consumer.source.on_change = None
            self._client.declared_entities.clear()
            self._declarations.close_mailbox(consumer.queue)

    @as_kombu_errors()
    def basic_get(self, queue: str, *, no_ack: bool = False, **_: Any) -> Any:
        if (mailbox := self._declarations.mailbox(queue)) is not None:
            return self._from_mailbox(mailbox, needs_ack=not no_ack)
        if queue not in self._getters:
            self._getters[queue] = Getter(self._cluster, queue, self._ordering)
            self._declarations.note_consumer(queue)
        while (task := self._getters[queue].get()) is not None:
            if not self._has_expired(queue, task.envelope, task.job.timestamp_ms):
                return self._from_task(task, partial(_settle_now, task), needs_ack=not no_ack)
            _settle_now(task, "ack")
        return None

    def next_from_mailboxes(self) -> Callable[[], None] | None:
        """Return a function that delivers the next command, reply or event, if one has arrived."""
        for consumer in list(self._consumers.values()):
            if isinstance(mailbox := consumer.source, Mailbox):
                if (message := self._from_mailbox(mailbox, needs_ack=consumer.needs_ack)) is not None:
                    return partial(consumer.callback, message)
                _raise_failure(mailbox.failure)
        return None

    def next_from_queues(self) -> Callable[[], None] | None:
        """Return a function that delivers the next task, if one has arrived and there is room for it."""
        _raise_failure(self._intake.failure)
        if (resume := self._intake.next_decided()) is not None:
            return resume
        while (found := self._intake.next_task()) is not None:
            lane, task = found
            consumer, settle = self._consumers[lane.source.tag], partial(self._intake.finish, lane, task)
            if not self._has_expired(consumer.queue, task.envelope, task.job.timestamp_ms):
                message = self._from_task(task, settle, needs_ack=consumer.needs_ack)
                if consumer.needs_ack:
                    message.ticket = Ticket(
                        self._intake, lane, task, partial(self._settle_one, message.delivery_tag)
                    )
                return partial(consumer.callback, message)
            settle("ack")
        return None

    def _has_expired(self, queue: str, envelope: Envelope, sent_ms: int) -> bool:
        now_ms = time.time() * 1_000  # noqa: TID251 - a record's timestamp is from the wall clock
        if expired := envelopes.has_expired(
            envelope, sent_ms, now_ms, self._cluster.bindings.ttls_ms.get(queue)
        ):
            _logger.info("a message of queue '%s' has expired, and is dropped", queue)
        return expired

    def _from_task(self, task: Task, settle: Settle, *, needs_ack: bool) -> Any:
        if task.revoked_id is not None:
            from celery.worker import state

            state.revoked.add(task.revoked_id)  # Celery then discards the task, and reports that.
        return self._message(task.envelope, settle, needs_ack=needs_ack)

    def _from_mailbox(self, mailbox: Mailbox, *, needs_ack: bool) -> Any:
        while (letter := mailbox.get()) is not None:
            try:
                envelope = envelopes.decode(letter.value)
            except ValueError as error:
                _logger.warning("a record for queue '%s' is skipped: %s", mailbox.queue, error)
                continue
            if not self._has_expired(mailbox.queue, envelope, letter.sent_ms):
                return self._message(envelope, partial(_settle_in, mailbox, letter), needs_ack=needs_ack)
        return None

    def _message(self, envelope: Envelope, settle: Settle, *, needs_ack: bool) -> Any:
        tag, properties = next(self._tags), envelope["properties"]
        if needs_ack:
            self._unacknowledged[tag] = settle
        else:
            settle("ack")
        return self.Message(
            body=envelope["body"],
            delivery_tag=tag,
            content_type=envelope.get("content-type"),
            content_encoding=envelope.get("content-encoding"),
            delivery_info=properties["delivery_info"],
            properties=properties,
            headers=envelope["headers"],
            channel=self,
        )

    def message_to_python(self, message: Any) -> Any:
        """kombu applies a consumer's accepted content types only on channels that have this method."""
        return message

    # --- outcomes ---

    def basic_ack(self, delivery_tag: int, *, multiple: bool = False) -> None:
        tags = (
            [tag for tag in list(self._unacknowledged) if tag <= delivery_tag] if multiple else [delivery_tag]
        )
        self._settle(tags, "ack")

    def basic_reject(self, delivery_tag: int, *, requeue: bool = False) -> None:
        # A requeued task backs off, so that it does not keep a worker spinning.
        self._settle([delivery_tag], "retry" if requeue else "reject")

    def basic_recover(self, *, requeue: bool = False) -> None:  # noqa: ARG002
        self._settle(list(self._unacknowledged), "release")

    def _settle(self, tags: list[int], outcome: Outcome) -> None:
        if self.connection is None:
            raise ClusterUnavailableError("the channel is closed, and its messages were handed back")
        for tag in tags:
            self._settle_one(tag, outcome)

    def _settle_one(self, tag: int, outcome: Outcome) -> None:
        if (settle := self._unacknowledged.pop(tag, None)) is not None:
            settle(outcome)


def _send_within(timeout_s: float, send: Callable[[], None]) -> None:
    try:
        within(timeout_s, send)
    except TimeoutError as error:  # kombu would send a copy after a connection error.
        raise OperationalError(
            f"the message was not acknowledged within its timeout of {timeout_s} s; it may still be stored"
        ) from error


def _settle_now(task: Task, outcome: Outcome) -> None:
    store_outcomes([(outcome, task)])


def _settle_in(mailbox: Mailbox, letter: Letter, outcome: Outcome) -> None:
    if outcome in ("retry", "release"):
        mailbox.put(letter, at_front=True)


def _raise_failure(failure: Exception | None) -> None:
    """Make kombu connect again, which creates a deleted topic. A missing right would only be missed again."""
    if isinstance(failure, RefusedError | AuthorizationFailedError):
        raise RefusedError(str(failure)) from failure
    if failure is not None:
        raise ClusterUnavailableError(str(failure)) from failure
