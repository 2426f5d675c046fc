"""Consumer interceptors, which can inspect or change each batch before the application gets it (KIP-42)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from streamkeep.consumer.records import ConsumedBatch
from streamkeep_common.client_log import get_logger

_logger = get_logger(__name__)


class ConsumerInterceptor:
    """Intercepts the batches that a consumer returns. Subclass it and pass `Consumer(interceptors=[...])`.

    Interceptors run in the consumer's task, in the order given, and each receives the result of the previous
    one. If an interceptor raises, the exception is logged and the batch is passed on unchanged.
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
        try:
            answer = interceptor.on_consume(batch)
            if not isinstance(answer, ConsumedBatch):
                raise TypeError(f"on_consume must return a ConsumedBatch, not {type(answer).__name__}")
            batch = answer
        except Exception:
            _logger.exception("interceptor %r failed on a batch from %s", interceptor, batch.topic_partition)
    batch.finished, batch.source = True, source
    return batch
