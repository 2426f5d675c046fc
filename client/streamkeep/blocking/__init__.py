"""The Streamkeep SDK for programs without asyncio: the same names and arguments, without `await`.

    from streamkeep.blocking import Consumer, Producer

    with Producer("localhost:7101") as producer:
        delivery = producer.send("flights", b"...", key=b"UA")
        metadata = delivery.result()

    with Consumer("localhost:7101", group="delays") as consumer:
        consumer.subscribe("flights")
        for record in consumer: ...
        consumer.commit()

All clients share one event loop in a daemon thread, which starts on first use. `send` queues a record for
that loop and returns. Consumers receive records from it a batch at a time.

Ctrl-C interrupts any wait immediately. Records that `send` has accepted are still delivered, when the `with`
block ends or by `flush` or `close`. At exit, a process waits for them as `close` would (for one second after
Ctrl-C), and issues a ResourceWarning for each unclosed client.

Forked children and gevent need the `fork` extra. A `Producer`, `Admin` or `Client` that a child inherits
starts afresh there, without its parent's buffer, connections or producer id. A consumer or transactional
producer that the parent has used raises RuntimeError, as does any client under eventlet.

Inside a coroutine, these calls block the program's own event loop. Use `streamkeep` there instead.
"""

import importlib
import typing

# Its exit handlers must be registered before the program's own.
from streamkeep.blocking import portal  # noqa: F401

if typing.TYPE_CHECKING:
    from streamkeep import errors
    from streamkeep.admin.access import AccessDecision
    from streamkeep.blocking.admin import Admin
    from streamkeep.blocking.client import Client
    from streamkeep.blocking.consumer import Consumer
    from streamkeep.blocking.delivery import Deliveries, Delivery
    from streamkeep.blocking.producer import Producer, Transaction
    from streamkeep.blocking.queue_consumer import Job, Jobs, QueueConsumer
    from streamkeep.consumer.interceptors import ConsumerInterceptor
    from streamkeep.consumer.metrics import ConsumerMetrics
    from streamkeep.consumer.records import ConsumedBatch, Record
    from streamkeep.errors import StreamkeepError
    from streamkeep.groups.offsets import CommittedOffset
    from streamkeep.offsets import AtTime
    from streamkeep.producer.delivery import RecordMetadata
    from streamkeep.producer.interceptors import ProducerInterceptor
    from streamkeep.producer.metrics import ProducerMetrics
    from streamkeep.producer.record import ProducerRecord
    from streamkeep.queues.interceptors import JobInterceptor
    from streamkeep.queues.jobs import PauseQueue, Postpone, Reject, Retry
    from streamkeep.queues.metrics import QueueMetrics
    from streamkeep.schedules.administration import ScheduleInfo
    from streamkeep.schedules.schedule import Schedule
    from streamkeep.schedules.ticks import Tick
    from streamkeep.security import Password, Tls, Token
    from streamkeep.topic_partition import TopicPartition
    from streamkeep_common.image.access import Acl, Quota

_MODULES = {
    "Admin": "streamkeep.blocking.admin",
    "Client": "streamkeep.blocking.client",
    "Consumer": "streamkeep.blocking.consumer",
    "Deliveries": "streamkeep.blocking.delivery",
    "Delivery": "streamkeep.blocking.delivery",
    "Job": "streamkeep.blocking.queue_consumer",
    "Jobs": "streamkeep.blocking.queue_consumer",
    "Producer": "streamkeep.blocking.producer",
    "QueueConsumer": "streamkeep.blocking.queue_consumer",
    "Transaction": "streamkeep.blocking.producer",
}
"""The names that differ from those of `streamkeep`. As there, each is imported on first use."""

__all__ = [
    "AccessDecision",
    "Acl",
    "Admin",
    "AtTime",
    "Client",
    "CommittedOffset",
    "ConsumedBatch",
    "Consumer",
    "ConsumerInterceptor",
    "ConsumerMetrics",
    "Deliveries",
    "Delivery",
    "Job",
    "JobInterceptor",
    "Jobs",
    "Password",
    "PauseQueue",
    "Postpone",
    "Producer",
    "ProducerInterceptor",
    "ProducerMetrics",
    "ProducerRecord",
    "QueueConsumer",
    "QueueMetrics",
    "Quota",
    "Record",
    "RecordMetadata",
    "Reject",
    "Retry",
    "Schedule",
    "ScheduleInfo",
    "StreamkeepError",
    "Tick",
    "Tls",
    "Token",
    "TopicPartition",
    "Transaction",
    "errors",
]


def __getattr__(name: str) -> object:
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    found = globals()[name] = getattr(importlib.import_module(_MODULES.get(name, "streamkeep")), name)
    return found


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
