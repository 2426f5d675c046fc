"""Creates, writes, counts and purges the transport's topics."""

from __future__ import annotations

import logging
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from functools import partial
from typing import Any, NamedTuple, TypeVar

from kombu.exceptions import OperationalError

from streamkeep.blocking import Admin, AtTime, Client, Consumer, Deliveries, Delivery, Job, Producer, Record
from streamkeep.errors import (
    AuthorizationFailedError,
    BatchTooLargeError,
    BufferFullError,
    DeliveryTimeoutError,
    GroupNotEmptyError,
    NotEnoughReplicasError,
    StreamkeepError,
    TimedOutError,
    TopicExistsError,
    UnknownGroupError,
    UnknownTopicError,
)
from streamkeep_celery.errors import MessageTooLargeError, RefusedError
from streamkeep_celery.letters import EXCHANGE_HEADER, PIECE_HEADER, cut
from streamkeep_celery.names import Names, OwnTopic, creation_command
from streamkeep_celery.sides import ENDINGS

T = TypeVar("T")

LARGE_BYTES = 256 * 1024
"""A larger message is compressed. Its batch says so, and the SDK of every release reads that."""
NOTICE_BUFFER_BYTES = 16 * 1024 * 1024
CLOSE_TIMEOUT_MS = 2_000
COPY_TIMEOUT_MS = 10_000
"""A worker that is cut off must give up its copies before their tasks move to another worker."""
LAST_RECORDS_MS = 2_000
"""How long a topic is read after its deletion, unless its leader says earlier that it is gone."""
POLLS, POLL_S = 150, 0.02

_logger = logging.getLogger(__name__)


class _Counts(NamedTuple):
    due: int
    waiting: int
    """The tasks that no worker holds, whether or not they are due."""
    workers: int


class Topics:
    """The topics under one prefix. Its methods raise the SDK's errors, and any thread may call them."""

    def __init__(self, client: Client, names: Names, producer_options: dict[str, Any]) -> None:
        self._client, self._names = client, names
        self._admin = Admin(client)
        self._producer = Producer(client, **producer_options)
        self._compressing = Producer(client, **{**producer_options, "compression": "zstd"})
        self._copying = Producer(
            client, **{**producer_options, "compression": "zstd", "delivery_timeout_ms": COPY_TIMEOUT_MS}
        )
        # Events have their own buffer, so that they can never leave a task without room.
        self._notices = Producer(client, buffer_bytes=NOTICE_BUFFER_BYTES)
        self._is_started = self._is_dropping = False
        self._notice_topics: set[OwnTopic] = set()

    def close(self) -> None:
        # While an exception is handled, a producer reports its failures by raising that one again.
        ongoing = sys.exception()
        for producer in (self._notices, self._copying, self._compressing, self._producer):
            # Whoever sent a task has got its outcome, and the producer has logged any lost event.
            with suppress(StreamkeepError if ongoing is None else type(ongoing), StreamkeepError):
                producer.close(timeout_ms=CLOSE_TIMEOUT_MS)
        self._admin.close()

    # --- writing ---

    def send_to_queue(self, queue: str, value: bytes, due: datetime | None) -> None:
        """Return once the message is stored."""
        self._start()
        self.with_queue(queue, lambda topic: self._store(topic, value, due=due))

    def _store(self, topic: str, value: bytes, **details: Any) -> None:
        producer = self._producer
        if len(value) > LARGE_BYTES:
            (producer := self._compressing).start()
        try:
            _wait_for(producer.send(topic, value, **details))
        except BatchTooLargeError as error:
            raise MessageTooLargeError(
                f"a message of {len(value):,} bytes was not sent, because it is too large for topic "
                f"'{topic}' ({error.message}). Keep the data in a database or a bucket, and pass its key "
                "instead; in a chain or a chord, let the earlier tasks return such keys"
            ) from error

    def store_copies(
        self, topic: str, jobs: Sequence[Job[bytes, bytes]], due: Sequence[datetime | None]
    ) -> int:
        """Store the jobs' values and timestamps under their ids as keys, and return the last offset."""
        self._copying.start()
        deliveries = self._copying.send_many(
            topic,
            [job.value for job in jobs],
            keys=[job.id.encode() for job in jobs],
            timestamps_ms=[job.timestamp_ms for job in jobs],
            partition=0,
            due=due if any(due) else None,
        )
        _wait_for(deliveries)
        return deliveries[-1].result().offset

    def find_keys(self, topic: str, keys: set[bytes], *, since_ms: int) -> set[bytes]:
        """Return those of the keys that `store_copies` has stored for jobs with timestamps since then."""
        # A copy that is not replicated yet cannot be read, but its leader lists it with its producer.
        producers = self._admin.describe_producers(topic, 0).producers
        appended = max((each.last_offset + 1 for each in producers), default=0)
        with Consumer(self._client, reset="earliest") as consumer:
            if not _soon(lambda: max(consumer.end_offsets([(topic, 0)]).values()) >= appended):
                raise TimedOutError(f"the latest records of topic '{topic}' are not replicated yet")
            consumer.assign([(topic, 0)], start=AtTime(since_ms))
            records = consumer.records(until=consumer.end_offsets([(topic, 0)]))
            return {record.key for record in records if record.key is not None and record.key in keys}

    def send_records(self, own: OwnTopic, records: Mapping[bytes, bytes | None]) -> None:
        """Return once the records, which are given by their keys, are stored."""

        def send(topic: str) -> None:
            _wait_for(
                self._producer.send_many(topic, list(records.values()), keys=list(records), partition=0)
            )

        self._start()
        self.with_own(own, send)

    def announce(self, own: OwnTopic, exchange: str, routing_key: str, value: bytes) -> None:
        """Send a message for mailboxes, and return once it is stored."""

        def send(topic: str) -> None:
            address = _address(exchange, routing_key)
            try:
                self._store(topic, value, **address)
            except MessageTooLargeError:
                if own is not OwnTopic.REPLIES:
                    raise
                for piece, header in cut(value):  # Whoever waits for a reply would not hear of the error.
                    headers = {**address["headers"], PIECE_HEADER: header}
                    self._store(topic, piece, **{**address, "headers": headers})

        self._start()
        self.with_own(own, send)

    def notify(self, own: OwnTopic, exchange: str, routing_key: str, value: bytes) -> None:
        """Like `announce`, but without waiting, because a worker sends events from its event loop.

        A large message does wait, because only its outcome shows whether it fits.
        """
        if len(value) > LARGE_BYTES:
            self.announce(own, exchange, routing_key, value)
            return
        self._start()
        if own not in self._notice_topics:
            self.with_own(own, self._notices.partitions_for)
            self._notice_topics.add(own)
        try:
            self._notices.send_nowait(self._names.own(own), value, **_address(exchange, routing_key))
        except (BufferFullError, UnknownTopicError) as error:
            self._drop_notice(own, error)
        else:
            self._is_dropping = False

    def _drop_notice(self, own: OwnTopic, error: Exception) -> None:
        if isinstance(error, UnknownTopicError) or self._notices.buffer_has_room():
            self._notice_topics.discard(own)  # The producer has forgotten the topic, as after its deletion.
        if not self._is_dropping:
            self._is_dropping = True
            _logger.warning("events and replies are being dropped, so monitors will miss some: %s", error)

    def _start(self) -> None:
        if not self._is_started:
            self._producer.start()
            self._notices.start()
            self._is_started = True

    # --- creating ---

    def with_queue(self, queue: str, use: Callable[[str], T], ending: str = "") -> T:
        """Call `use` with a queue's topic or side topic, and again after creating that if it is missing."""
        topic = self._names.of_queue(queue) + ending
        with suppress(UnknownTopicError):
            return use(topic)
        self._create({topic: {"retain_for": topic}})
        # The first worker would create the work queue too, but until then operators could not see its tasks.
        with suppress(AuthorizationFailedError):
            self._admin.create_queue(topic, topic)
        return use(topic)

    def with_own(self, own: OwnTopic, use: Callable[[str], T]) -> T:
        """Like `with_queue`. All own topics are created together, because callers may not be allowed to."""
        with suppress(UnknownTopicError):
            return use(self._names.own(own))
        existing = {each.name for each in self._admin.list_topics()}
        wanted = {self._names.own(each): each.settings for each in (own, *OwnTopic)}
        self._create({name: settings for name, settings in wanted.items() if name not in existing})
        return use(self._names.own(own))

    def _create(self, topics: dict[str, dict[str, str]]) -> None:
        """Create the topics. Only the first is needed now, so the others may be refused."""
        for number, (name, settings) in enumerate(topics.items()):
            try:
                self._admin.create_topic(name, partitions=1, settings=settings)
            except TopicExistsError:  # Another process has just created it.
                self._admin.wait_until_ready(name)
            except AuthorizationFailedError as error:
                if number == 0:
                    commands = "\n".join(creation_command(*each) for each in topics.items())
                    reason = error.message.removesuffix(".")
                    raise RefusedError(
                        f"topic '{name}' is missing or hidden by ACLs, and this client may not create it: "
                        f"{reason}. If it exists, grant this client its rights on it. Otherwise start "
                        f"a worker that may create it, or have an operator run:\n{commands}"
                    ) from error

    def check_retention(self, topic: str) -> None:
        """Warn if the topic of a queue was created by hand, and may delete tasks that have not run."""
        readers = self._admin.describe_topic_settings(topic).get("retain_for")
        named = [] if readers is None else [each for each in readers.value.split(",") if each]
        if topic not in named:
            _logger.warning(
                "topic '%s' deletes tasks after its retention_ms even if they have not run, because its "
                "retain_for does not name the queue; run `streamctl topic alter %s --set retain_for=%s`",
                topic,
                topic,
                ",".join([*named, topic]),
            )

    # --- counting and purging ---

    def sides(self, topics: Sequence[str]) -> dict[str, list[str]]:
        """Return the endings of each topic's side topics, in the order of their ranks."""
        existing = {each.name for each in self._admin.list_topics()}
        return {topic: [each for each in ENDINGS if topic + each in existing] for topic in topics}

    def _sides_of(self, topic: str) -> list[str]:
        return [topic + ending for ending in self.sides([topic])[topic]]

    def count(self, queue: str) -> tuple[int, int]:
        """Return the numbers of a queue's due tasks and of its workers. Raises UnknownTopicError."""
        topic = self._names.of_queue(queue)
        counts = [self._count(each) for each in (topic, *self._sides_of(topic))]
        return sum(each.due for each in counts), counts[0].workers

    def _count(self, topic: str) -> _Counts:
        self._wait_until_counted(topic)
        try:
            info = self._admin.describe_queue(topic)
        except UnknownGroupError:
            return _Counts(stored := self._stored_records(topic), stored, 0)
        untaken = info.backlog + info.blocked
        overdue = info.overdue if info.HasField("overdue") else info.waiting
        return _Counts(untaken + overdue, untaken + info.waiting, len(info.members))

    def _stored_records(self, topic: str) -> int:
        starts, ends = (
            self._admin.list_topic_offsets([topic], each).values_or_raise() for each in ("earliest", "latest")
        )
        return sum(ends[each].offset - starts[each].offset for each in ends)

    def purge(self, queue: str) -> int:
        """Delete a queue's tasks, and return how many were waiting."""
        topic = self._names.of_queue(queue)
        count = self._purge(topic)  # Tasks move only from here to the side topics, so these go last.
        return count + sum(map(self._purge, self._sides_of(topic)))

    def _purge(self, topic: str) -> int:
        try:
            partitions = self._admin.describe_topic(topic).partitions
        except UnknownTopicError:
            self._check_not_hidden(topic)
            return 0
        waiting = self._count(topic).waiting
        # For a moment, the queue's broker still counts the tasks that an earlier purge has deleted.
        count = min(waiting, self._stored_records(topic))
        self._admin.delete_records({(topic, each.partition): -1 for each in partitions}).values_or_raise()
        return count

    def _wait_until_counted(self, topic: str) -> None:
        """A queue's broker hears of new records a little later, and until then leaves them out of its counts.

        The wait is bounded, because the offsets that a failover or restore has skipped are never counted.
        """
        ends = self._admin.list_topic_offsets([topic], "latest").values_or_raise()
        total = sum(each.offset for each in ends.values())

        def is_counted() -> bool:
            info = self._admin.describe_queue(topic)
            return info.backlog + sum(each.read_offset for each in info.partitions) >= total

        with suppress(UnknownGroupError):
            _soon(is_counted)

    def delete_if_unused(self, queue: str, *, only_if_new: bool) -> bool:
        """Delete a queue that has no workers, unfinished tasks or dead letters. Returns whether it did.

        A queue is new until it gets its first task.
        """
        if not self._delete_if_unused(queue, "", only_if_new=only_if_new):
            return False
        topic = self._names.of_queue(queue)
        endings = self.sides([topic])[topic]
        return all(self._delete_if_unused(queue, each, only_if_new=only_if_new) for each in endings)

    def _delete_if_unused(self, queue: str, ending: str, *, only_if_new: bool) -> bool:
        topic = self._names.of_queue(queue) + ending
        try:
            info = self._admin.describe_queue(topic)
        except UnknownGroupError:
            info = None
        if info is not None and any((info.members, info.leased, info.waiting, info.blocked, info.dead)):
            return False
        latecomers: list[Record[bytes, bytes]] = []
        with suppress(UnknownTopicError):
            # The queue's backlog would miss the latest tasks, so the topic is asked.
            listed = self._admin.list_topic_offsets([topic], "latest").values_or_raise()
            ends = {partition: each.offset for partition, each in listed.items()}
            if info is None or only_if_new:
                unread = self._stored_records(topic)
            else:
                unread = sum(ends.values()) - sum(each.read_offset for each in info.partitions)
            if unread:
                return False
            with Consumer(self._client, reset="earliest", idle_timeout_ms=LAST_RECORDS_MS) as watcher:
                # No request deletes a topic only if it is empty. So it is read until it is gone.
                watcher.member.waits_when_stuck = False  # An error would discard the latecomers.
                watcher.assign(ends)
                if not _soon(lambda: None not in map(watcher.lag, ends)) or any(map(watcher.lag, ends)):
                    return False
                self._admin.delete_topic(topic)
                latecomers.extend(watcher)  # It keeps what it has read when the topic's end is raised.
        try:
            return self._delete_work_queue(topic) and not latecomers
        finally:
            for record in latecomers:
                self.with_queue(queue, partial(self._store_again, record), ending)

    def _delete_work_queue(self, topic: str) -> bool:
        """Call this after deleting the topic, whose finished tasks would otherwise run again."""
        try:
            self._admin.delete_queue(topic)
        except (UnknownGroupError, GroupNotEmptyError) as error:
            return isinstance(error, UnknownGroupError)  # Otherwise a new worker creates the topic again.
        return True

    def _store_again(self, record: Record[bytes, bytes], topic: str) -> None:
        self._start()
        self._store(
            topic,
            record.value or b"",
            key=record.key,
            headers=record.headers,
            timestamp_ms=record.timestamp_ms,
        )

    def _check_not_hidden(self, topic: str) -> None:
        """A topic that ACLs hide appears to be missing. Only a client that may create it can tell."""
        try:
            self._admin.create_topic(topic, validate_only=True)
        except (AuthorizationFailedError, TopicExistsError) as error:
            raise RefusedError(
                f"topic '{topic}' is missing or hidden by ACLs, so it was not purged; that needs the right "
                "`delete` on it. If the queue has never been used, leave it out"
            ) from error


def _soon(condition: Callable[[], bool]) -> bool:
    """Wait a few seconds for the condition, and return whether it holds."""
    for _ in range(POLLS):
        if condition():
            return True
        time.sleep(POLL_S)
    return False


def _wait_for(delivery: Delivery | Deliveries) -> None:
    try:
        delivery.result()
    except (DeliveryTimeoutError, NotEnoughReplicasError) as error:
        # The producer has retried for its whole timeout. If kombu did too, it would only multiply the wait,
        # and store copies. It passes this error on.
        raise OperationalError(str(error)) from error


def _address(exchange: str, routing_key: str) -> dict[str, Any]:
    """Return the arguments of `send` for a record that is meant for mailboxes."""
    return {"key": routing_key.encode(), "headers": {EXCHANGE_HEADER: exchange}, "partition": 0}
