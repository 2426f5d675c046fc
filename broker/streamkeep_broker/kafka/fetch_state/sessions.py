"""Fetch sessions (KIP-227), in which a request and its response list only the partitions that have changed.

A session belongs to its connection. A client that reconnects is told that the session is unknown, and begins
another, as it does after Kafka has evicted one.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable
from typing import Final, NamedTuple

from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.records import (
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    PartitionData,
)
from streamkeep_common.limits import MAX_TOPIC_NAME

MAX_PARTITIONS: Final = 100_000
"""The most partitions in all of a broker's sessions, at about 500 bytes each. Further clients get none."""

MAX_SESSION_PARTITIONS: Final = 10_000
"""A session may not make a request do more work than one without a session could."""

_NO_SESSION: Final = 0
_INITIAL_EPOCH: Final = 0
_INT32_MAX: Final = 2**31 - 1


class Key(NamedTuple):
    """A partition as its client names it. Depending on the version, the topic's name or its id is empty."""

    topic: str
    topic_id: bytes
    partition: int


class FetchSessions:
    """Issues the ids of a broker's sessions, and limits their total size."""

    def __init__(self) -> None:
        self.room = MAX_PARTITIONS
        self._last_id = _NO_SESSION

    def next_id(self) -> int:
        self._last_id = _after(self._last_id)
        return self._last_id

    def for_connection(self) -> FetchSession:
        return FetchSession(self)


class FetchSession:
    """Decides which partitions each Fetch request of one connection reads, and which it reports.

    A request calls `begin`, `take_due` whenever it wakes, and `finish`. A partition that had nothing to send
    is *idle*, and costs nothing until the client changes it or the caller passes it to `take_due`.
    """

    def __init__(self, sessions: FetchSessions) -> None:
        self._sessions = sessions
        self._id = _NO_SESSION
        self._epoch = _INITIAL_EPOCH
        self._uses_topic_ids = False
        self._circumstances: object = None
        self._wanted: dict[Key, FetchPartition] = {}
        self._reported: dict[Key, tuple[int, int, int]] = {}
        """The high watermark, last stable offset and log start that the client knows for each partition."""
        self._idle: set[Key] = set()
        self._due: dict[Key, None] = {}
        self._sessionless: list[FetchTopic] | None = None
        """The topics that the current request has yet to read, if it is outside the session."""

    def begin(self, request: FetchRequest, *, uses_topic_ids: bool, circumstances: object) -> ErrorCode:
        """Apply a request to the session. If this returns an error, that is the request's whole response.

        No partition is idle any longer if `circumstances` differ from those of the previous request.
        """
        is_full = request.session_epoch <= _INITIAL_EPOCH
        if not is_full and (error := self._check(request, uses_topic_ids=uses_topic_ids)):
            return error
        if request.session_epoch == _INITIAL_EPOCH:
            self.close()
            self._id, self._uses_topic_ids = self._sessions.next_id(), uses_topic_ids
        elif is_full and request.session_id == self._id:
            self.close()
        is_kept = request.session_epoch >= _INITIAL_EPOCH and self._update(request)
        if not is_kept and not is_full:
            return ErrorCode.FETCH_SESSION_ID_NOT_FOUND
        self._sessionless = None if is_kept else list(request.topics)
        if is_kept:
            self._epoch = _after(request.session_epoch)
            if circumstances != self._circumstances:
                self._circumstances = circumstances
                self._wake([each for each in self._wanted if each in self._idle])
        return ErrorCode.NONE

    def _check(self, request: FetchRequest, *, uses_topic_ids: bool) -> ErrorCode:
        if request.session_id != self._id or self._id == _NO_SESSION:
            return ErrorCode.FETCH_SESSION_ID_NOT_FOUND
        if request.session_epoch != self._epoch:
            return ErrorCode.INVALID_FETCH_SESSION_EPOCH
        if uses_topic_ids != self._uses_topic_ids:
            return ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR
        return ErrorCode.NONE

    def _update(self, request: FetchRequest) -> bool:
        """Add, change and remove partitions. Returns False, and ends the session, if it may not be kept."""
        before = len(self._wanted)
        for topic in request.topics:
            for asked in topic.partitions:
                key = Key(topic.topic, topic.topic_id, asked.partition)
                self._wanted[key], self._due[key] = asked, None
                self._idle.discard(key)
        for forgotten in request.forgotten_topics_data if request.session_epoch else ():
            for partition in forgotten.partitions:
                key = Key(forgotten.topic, forgotten.topic_id, partition)
                for each in (self._wanted, self._reported, self._due):
                    each.pop(key, None)
                self._idle.discard(key)
        self._sessions.room -= len(self._wanted) - before
        is_too_large = self._sessions.room < 0 or len(self._wanted) > MAX_SESSION_PARTITIONS
        if is_too_large or any(len(each.topic) > MAX_TOPIC_NAME for each in request.topics):
            self.close()
        return self._id != _NO_SESSION

    def _wake(self, keys: Iterable[Key]) -> None:
        for key in keys:
            if key in self._idle:
                self._idle.remove(key)
                self._due[key] = None

    def take_due(self, changed: Iterable[Key]) -> list[FetchTopic]:
        """Return the partitions that the request must read and has not read yet.

        `changed` names partitions whose offsets or state have changed since they became idle.
        """
        self._wake(changed)
        if self._sessionless is not None:
            topics, self._sessionless = self._sessionless, []
            return topics
        by_topic: dict[tuple[str, bytes], list[FetchPartition]] = {}
        for key in self._due:
            by_topic.setdefault(key[:2], []).append(self._wanted[key])
        self._due = {}
        return [
            FetchTopic(topic=topic, topic_id=topic_id, partitions=partitions)
            for (topic, topic_id), partitions in by_topic.items()
        ]

    @property
    def idle(self) -> Container[Key | None]:
        return self._idle

    @property
    def is_in_use(self) -> bool:
        """Whether the current request belongs to the session."""
        return self._sessionless is None

    def finish(self, responses: list[FetchableTopicResponse], idle: Collection[Key]) -> FetchResponse:
        """Return the response, without the partitions of which the client knows everything already."""
        if self._sessionless is not None:
            return FetchResponse(responses=responses)
        news: dict[tuple[str, bytes], list[PartitionData]] = {}
        for topic in responses:
            for each in topic.partitions:
                key = Key(topic.topic, topic.topic_id, each.partition_index)
                if key in idle:
                    self._idle.add(key)
                else:
                    self._due[key] = None
                offsets = each.high_watermark, each.last_stable_offset, each.log_start_offset
                has_news = each.records or each.error_code or each.preferred_read_replica >= 0
                if has_news or offsets != self._reported.get(key):
                    self._reported[key] = offsets
                    news.setdefault(key[:2], []).append(each)
        if not self._wanted:
            self.close()
        changed = [
            FetchableTopicResponse(topic=topic, topic_id=topic_id, partitions=partitions)
            for (topic, topic_id), partitions in news.items()
        ]
        return FetchResponse(session_id=self._id, responses=changed)

    def close(self) -> None:
        """End the session, if there is one."""
        self._sessions.room += len(self._wanted)
        self._id = _NO_SESSION
        self._wanted, self._reported, self._idle, self._due = {}, {}, set(), {}


def _after(number: int) -> int:
    """Return the next session id or epoch. Both wrap around to 1."""
    return number % _INT32_MAX + 1
