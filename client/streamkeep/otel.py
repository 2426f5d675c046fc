"""OpenTelemetry tracing. The trace context travels in record headers, in the W3C Trace Context format.

    producer = Producer("localhost:7101", interceptors=[TracingProducer()])
    ...
    async for record in consumer:
        with tracer.start_as_current_span("process", context=context_of(record)): ...

    async for batch in consumer.batches():
        with tracer.start_as_current_span("process", links=links_of(batch)): ...

    queue = QueueConsumer("localhost:7101", "orders", queue="billing", interceptors=[TracingWorker()])

Needs the `otel` extra; the rest of the SDK does not import this module. Span and attribute names follow
OpenTelemetry's semantic conventions for messaging.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from opentelemetry.context import Context
from opentelemetry.trace import (
    INVALID_SPAN,
    Link,
    Span,
    SpanKind,
    Status,
    StatusCode,
    TracerProvider,
    get_current_span,
    get_tracer,
    set_span_in_context,
)
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from streamkeep.consumer.records import ConsumedBatch, Headers, Record
from streamkeep.producer.delivery import UNKNOWN_OFFSET, RecordMetadata
from streamkeep.producer.interceptors import ProducerInterceptor
from streamkeep.producer.record import ProducerRecord
from streamkeep.queues.interceptors import JobInterceptor
from streamkeep.queues.jobs import BaseJob, Postpone
from streamkeep_common.client_log import get_logger

MAX_LINKS = 128
"""OpenTelemetry's default limit on the number of links in a span. It silently drops links beyond this."""

_PROPAGATOR = TraceContextTextMapPropagator()

_logger = get_logger(__name__)


@dataclass(frozen=True, slots=True)
class _Traced(ProducerRecord[Any, Any]):
    """A record together with its tracing span, which stays open until the record is acknowledged or fails."""

    span: Span = INVALID_SPAN


class TracingProducer(ProducerInterceptor):
    """Creates a PRODUCER span for each record, from `send` to its acknowledgement, under the current span.

    The span's context is written to the `traceparent` and `tracestate` headers, replacing existing ones.
    `tracer_provider` defaults to the global provider.
    """

    def __init__(self, tracer_provider: TracerProvider | None = None) -> None:
        self._tracer = get_tracer("streamkeep", tracer_provider=tracer_provider)

    def on_send(self, record: ProducerRecord[Any, Any]) -> ProducerRecord[Any, Any]:
        """Start a span for the record, and return a copy of the record with the span's context in its
        headers. If tracing fails, the error is logged, and the record is sent as it is.
        """
        try:
            return self._traced(record)
        except Exception:
            _logger.exception("a record for topic '%s' is sent without a span", record.topic)
            return record

    def _traced(self, record: ProducerRecord[Any, Any]) -> _Traced:
        span = self._tracer.start_span(
            f"send {record.topic}",
            kind=SpanKind.PRODUCER,
            attributes={
                "messaging.system": "streamkeep",
                "messaging.operation.name": "send",
                "messaging.operation.type": "send",
                "messaging.destination.name": record.topic,
            },
        )
        carrier: dict[str, str] = {}
        _PROPAGATOR.inject(carrier, context=set_span_in_context(span))
        kept = (pair for pair in record.headers if pair[0] not in _PROPAGATOR.fields)
        own = ((name, text.encode()) for name, text in carrier.items())
        return _Traced(
            record.topic,
            record.value,
            record.key,
            headers=(*kept, *own),
            timestamp_ms=record.timestamp_ms,
            partition=record.partition,
            span=span,
        )

    def on_acknowledged(self, record: ProducerRecord[Any, Any], metadata: RecordMetadata) -> None:
        """Add the record's partition and offset to its span, and end the span."""
        span = _span_of(record)
        span.set_attribute("messaging.destination.partition.id", str(metadata.partition))
        if metadata.offset != UNKNOWN_OFFSET:
            span.set_attribute("messaging.streamkeep.offset", metadata.offset)
        span.end()

    def on_failed(self, record: ProducerRecord[Any, Any], error: BaseException) -> None:
        """Add the error to the record's span, and end the span."""
        span = _span_of(record)
        span.set_attribute("error.type", type(error).__name__)
        span.record_exception(error)
        span.set_status(Status(StatusCode.ERROR, str(error)))
        span.end()


class TracingWorker(JobInterceptor):
    """Creates a CONSUMER span for each call of a queue's handler, under the span that sent the job.

    It is the current span in a coroutine or a thread, but not in a child process. `tracer_provider` defaults
    to the global provider.
    """

    def __init__(self, tracer_provider: TracerProvider | None = None) -> None:
        self._tracer = get_tracer("streamkeep", tracer_provider=tracer_provider)

    @contextmanager
    def around(self, job: BaseJob[Any, Any], queue: str) -> Iterator[None]:
        """Keep a span open while the handler runs, and add the handler's error to it."""
        attributes: dict[str, str | int] = {
            "messaging.system": "streamkeep",
            "messaging.operation.name": "process",
            "messaging.operation.type": "process",
            "messaging.destination.name": job.topic,
            "messaging.destination.partition.id": str(job.partition),
            "messaging.consumer.group.name": queue,
            "messaging.message.id": job.id,
            "messaging.streamkeep.offset": job.offset,
            "messaging.streamkeep.delivery_count": job.delivery_count,
        }
        name, parent = f"process {job.topic}", context_of(job)
        with self._tracer.start_as_current_span(name, parent, SpanKind.CONSUMER, attributes) as span:
            try:
                yield
            except Postpone:  # This is not an error, and an interceptor cannot change the job's outcome.
                span.add_event("postponed")
            except Exception as error:
                span.set_attribute("error.type", type(error).__name__)
                raise


def context_of(record: Record[Any, Any]) -> Context:
    """Return the trace context in which a record was sent, for a span that processes this one record.

    The context is empty if the headers are missing or malformed. A span in it then starts a new trace.
    """
    return _extract(record.headers)


def links_of(batch: ConsumedBatch[Any, Any] | Sequence[Record[Any, Any]]) -> list[Link]:
    """Return links to the spans that sent these records, for a span that processes them together.

    A span has only one parent but may have many links. Returns at most MAX_LINKS, without duplicates.
    """
    headers = batch.headers.values() if isinstance(batch, ConsumedBatch) else [r.headers for r in batch]
    links: dict[tuple[int, int], Link] = {}
    for pairs in headers:
        span_context = get_current_span(_extract(pairs)).get_span_context()
        if span_context.is_valid:
            links.setdefault((span_context.trace_id, span_context.span_id), Link(span_context))
            if len(links) == MAX_LINKS:
                break
    return list(links.values())


def _span_of(record: ProducerRecord[Any, Any]) -> Span:
    """Return the span that the tracing interceptor's `on_send` attached to the record, or a no-op span if it
    attached none.
    """
    return record.span if isinstance(record, _Traced) else INVALID_SPAN


def _extract(headers: Headers) -> Context:
    carrier = {
        name: (value or b"").decode("ascii", "replace")
        for name, value in headers
        if name in _PROPAGATOR.fields
    }
    return _PROPAGATOR.extract(carrier, context=Context())
