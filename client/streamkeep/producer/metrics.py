"""A producer's counters, and the snapshot of them that `Producer.metrics` returns."""

from __future__ import annotations

from dataclasses import dataclass

from streamkeep.producer.batch import Batch


@dataclass(frozen=True, slots=True, kw_only=True)
class ProducerMetrics:
    """A snapshot of a producer's metrics. Counters start when the producer is created.

    Byte counts are estimates before compression. They cover keys, values and headers, plus a few bytes of
    overhead for each.

    records_sent, bytes_sent, batches_sent
                                sent to a broker, not counting retries.
    batches_retried             how often a batch was resent.
    requests                    produce requests sent; one can carry batches for several partitions.
    records_acknowledged, bytes_acknowledged
                                acknowledged by a broker.
    records_failed, bytes_failed
                                in failed deliveries, some of which may never have been sent.
    answers                     responses to batches, whether successful or not.
    answer_wait_total_ms, answer_wait_max_ms
                                the total and maximum time from building a request to those responses.
    throttled_ms                the time for which quotas have throttled the producer, summed over brokers.
    buffer_used_bytes           buffer space used by unacknowledged records or reserved for open batches.
    buffer_bytes                the capacity of the buffer.
    """

    records_sent: int
    bytes_sent: int
    batches_sent: int
    batches_retried: int
    requests: int
    records_acknowledged: int
    bytes_acknowledged: int
    records_failed: int
    bytes_failed: int
    answers: int
    answer_wait_total_ms: float
    answer_wait_max_ms: float
    buffer_used_bytes: int
    buffer_bytes: int
    throttled_ms: int = 0

    @property
    def request_latency_ms(self) -> float:
        """The mean response time, or 0 before the first response."""
        return self.answer_wait_total_ms / self.answers if self.answers else 0.0


class ProducerCounts:
    """The counters behind `ProducerMetrics`."""

    def __init__(self) -> None:
        self.records_sent = self.bytes_sent = self.batches_sent = 0
        self.batches_retried = self.requests = 0
        self.records_acknowledged = self.bytes_acknowledged = 0
        self.records_failed = self.bytes_failed = 0
        self.answers = self.throttled_ms = 0
        self.answer_wait_total_ms = self.answer_wait_max_ms = 0.0

    def sent(self, batch: Batch) -> None:
        """Count a batch that is added to a request."""
        if batch.was_sent:
            self.batches_retried += 1
            return
        batch.was_sent = True
        self.batches_sent += 1
        self.records_sent += batch.record_count
        self.bytes_sent += batch.size

    def answered(self, wait_s: float) -> None:
        """Count a response to a batch."""
        self.answers += 1
        self.answer_wait_total_ms += wait_s * 1_000
        self.answer_wait_max_ms = max(self.answer_wait_max_ms, wait_s * 1_000)

    def acknowledged(self, batch: Batch) -> None:
        self.records_acknowledged += batch.record_count
        self.bytes_acknowledged += batch.size

    def failed(self, batch: Batch) -> None:
        self.records_failed += batch.record_count
        self.bytes_failed += batch.size

    def snapshot(self, *, buffer_used_bytes: int, buffer_bytes: int) -> ProducerMetrics:
        """Return the counters together with the current buffer usage."""
        return ProducerMetrics(**vars(self), buffer_used_bytes=buffer_used_bytes, buffer_bytes=buffer_bytes)
