"""Producer interceptors, which can inspect or change each record and observe its outcome (KIP-42)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from streamkeep._program.user_functions import check_methods
from streamkeep.producer.delivery import Delivery, RecordMetadata, peek_error, watch
from streamkeep.producer.record import ProducerRecord
from streamkeep_common.client_log import get_logger

_logger = get_logger(__name__)

AnyRecord = ProducerRecord[Any, Any]


class ProducerInterceptor:
    """Intercepts the records that a producer sends. Subclass it and pass `Producer(interceptors=[...])`.

    Interceptors run on the event loop, in the order given, so keep them fast. If `on_send` raises, the record
    is not sent, and the call that sent it raises that exception. Each `on_send` that returns is followed by
    one `on_acknowledged` or `on_failed`, which receives the same object that this interceptor returned. Those
    two only observe: their exceptions are logged, and `flush` and `close` still raise a failure.
    """

    def on_send(self, record: ProducerRecord[Any, Any]) -> ProducerRecord[Any, Any]:
        """Called before a record is encoded and partitioned. Return the record or a replacement."""
        return record

    def on_acknowledged(self, record: ProducerRecord[Any, Any], metadata: RecordMetadata) -> None:
        """Called when the record is stored."""

    def on_failed(self, record: ProducerRecord[Any, Any], error: BaseException) -> None:
        """Called when the record could not be buffered or delivered, with the error that the caller gets."""


def checked_interceptors(interceptors: Sequence[ProducerInterceptor]) -> tuple[ProducerInterceptor, ...]:
    """Return the interceptors as a tuple. Raises TypeError if one has a method that would never run."""
    given = tuple(interceptors)
    check_methods(given, "on_send", "on_acknowledged", "on_failed")
    return given


class Passage:
    """Passes one record through the producer's interceptors, and later tells them whether it was delivered.
    `record` is the record as the last interceptor returned it.
    """

    __slots__ = ("_seen", "record")

    def __init__(self, interceptors: Sequence[ProducerInterceptor], record: AnyRecord) -> None:
        self._seen: list[tuple[ProducerInterceptor, AnyRecord]] = []
        try:
            for interceptor in interceptors:
                record = interceptor.on_send(record)
                if not isinstance(record, ProducerRecord):
                    raise TypeError(f"on_send must return a ProducerRecord, not {type(record).__name__}")
                self._seen.append((interceptor, record))
        except BaseException as error:
            self.failed(error)
            raise
        self.record = record

    def watch(self, delivery: Delivery) -> None:
        """Notify the interceptors when the delivery completes."""
        if self._seen:
            watch(delivery, self._settled)

    def failed(self, error: BaseException) -> None:
        """Notify the interceptors that the record has failed."""
        for interceptor, record in self._seen:
            try:
                interceptor.on_failed(record, error)
            except Exception:
                _logger.exception("interceptor %r failed in on_failed", interceptor)

    def _settled(self, delivery: Delivery) -> None:
        error = peek_error(delivery)
        if error is not None:
            self.failed(error)
            return
        metadata = delivery.result()
        for interceptor, record in self._seen:
            try:
                interceptor.on_acknowledged(record, metadata)
            except Exception:
                _logger.exception("interceptor %r failed in on_acknowledged", interceptor)


def passages_of(interceptors: Sequence[ProducerInterceptor], records: Sequence[AnyRecord]) -> list[Passage]:
    """Pass the records of one call through the interceptors. If one of them fails, all do."""
    passages: list[Passage] = []
    try:
        for record in records:
            passages.append(Passage(interceptors, record))  # noqa: PERF401 - the handler needs the list
    except BaseException as error:
        for passage in passages:
            passage.failed(error)
        raise
    return passages
