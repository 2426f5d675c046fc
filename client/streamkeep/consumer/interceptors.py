"""Consumer interceptors, which can inspect or change each batch before the application gets it (KIP-42)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from streamkeep.consumer.records import ConsumedBatch


class ConsumerInterceptor:
    """Intercepts the batches that a consumer returns. Subclass it and pass `Consumer(interceptors=[...])`.

    Interceptors run in the consumer's task, in the order given, and each receives the result of the previous
    one. If an interceptor raises, so does the read. No record is skipped: the next read tries the same batch.
    """

    def on_consume(self, batch: ConsumedBatch[Any, Any]) -> ConsumedBatch[Any, Any]:
        """Called with a decoded batch just before the application receives it or its first record.

        Return the batch, or another one with records changed or removed. Each record is intercepted once,
        unless you seek back to it.
        """
        return batch


def intercept(
    interceptors: Sequence[ConsumerInterceptor], batch: ConsumedBatch[Any, Any]
) -> ConsumedBatch[Any, Any]:
    """Pass a batch through all interceptors in order."""
    source = batch.source
    for interceptor in interceptors:
        batch = interceptor.on_consume(batch)
        if not isinstance(batch, ConsumedBatch):
            raise TypeError(f"on_consume must return a ConsumedBatch, not {type(batch).__name__}")
    batch.finished, batch.source = True, source
    return batch
