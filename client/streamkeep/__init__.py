"""The Streamkeep SDK: write, read and manage event streams.

    async with Producer("localhost:7101") as producer:
        delivery = await producer.send("flights", b"...", key=b"UA")
        metadata = await delivery

    async with Consumer("localhost:7101", group="delays") as consumer:
        await consumer.subscribe("flights")
        async for record in consumer: ...
        await consumer.commit()

`streamkeep.errors` has one exception class for each error code. `streamkeep.serializers` converts keys and
values of other types to and from bytes.

Each name is imported on first use, so a program that only produces never loads the consumer, and importing
the package costs almost nothing.
"""

import importlib
import typing

from streamkeep_common import version as _version

if typing.TYPE_CHECKING:
    from streamkeep import errors
    from streamkeep._cluster.client import Client
    from streamkeep.admin.access import AccessDecision
    from streamkeep.admin_client import Admin
    from streamkeep.consumer.consumer import Consumer
    from streamkeep.consumer.interceptors import ConsumerInterceptor
    from streamkeep.consumer.metrics import ConsumerMetrics
    from streamkeep.consumer.records import ConsumedBatch, Record
    from streamkeep.errors import StreamkeepError
    from streamkeep.groups.offsets import CommittedOffset
    from streamkeep.offsets import AtTime
    from streamkeep.producer.delivery import Deliveries, Delivery, RecordMetadata
    from streamkeep.producer.interceptors import ProducerInterceptor
    from streamkeep.producer.metrics import ProducerMetrics
    from streamkeep.producer.producer import Producer, Transaction
    from streamkeep.producer.record import ProducerRecord
    from streamkeep.queues.consumer import QueueConsumer
    from streamkeep.queues.interceptors import JobInterceptor
    from streamkeep.queues.jobs import Job, Jobs, PauseQueue, Postpone, Reject, Retry
    from streamkeep.queues.metrics import QueueMetrics
    from streamkeep.schedules.administration import ScheduleInfo
    from streamkeep.schedules.schedule import Schedule
    from streamkeep.schedules.ticks import Tick
    from streamkeep.security import Password, Tls, Token
    from streamkeep.topic_partition import TopicPartition
    from streamkeep_common.image.access import Acl, Quota

__version__ = _version.VERSION

_MODULES = {
    "AccessDecision": "streamkeep.admin.access",
    "Acl": "streamkeep_common.image.access",
    "Admin": "streamkeep.admin_client",
    "AtTime": "streamkeep.offsets",
    "Client": "streamkeep._cluster.client",
    "CommittedOffset": "streamkeep.groups.offsets",
    "ConsumedBatch": "streamkeep.consumer.records",
    "Consumer": "streamkeep.consumer.consumer",
    "ConsumerInterceptor": "streamkeep.consumer.interceptors",
    "ConsumerMetrics": "streamkeep.consumer.metrics",
    "Deliveries": "streamkeep.producer.delivery",
    "Delivery": "streamkeep.producer.delivery",
    "Job": "streamkeep.queues.jobs",
    "JobInterceptor": "streamkeep.queues.interceptors",
    "Jobs": "streamkeep.queues.jobs",
    "Password": "streamkeep.security",
    "PauseQueue": "streamkeep.queues.jobs",
    "Postpone": "streamkeep.queues.jobs",
    "Producer": "streamkeep.producer.producer",
    "ProducerInterceptor": "streamkeep.producer.interceptors",
    "ProducerMetrics": "streamkeep.producer.metrics",
    "ProducerRecord": "streamkeep.producer.record",
    "QueueConsumer": "streamkeep.queues.consumer",
    "QueueMetrics": "streamkeep.queues.metrics",
    "Quota": "streamkeep_common.image.access",
    "Record": "streamkeep.consumer.records",
    "RecordMetadata": "streamkeep.producer.delivery",
    "Reject": "streamkeep.queues.jobs",
    "Retry": "streamkeep.queues.jobs",
    "Schedule": "streamkeep.schedules.schedule",
    "ScheduleInfo": "streamkeep.schedules.administration",
    "StreamkeepError": "streamkeep.errors",
    "Tick": "streamkeep.schedules.ticks",
    "Tls": "streamkeep.security",
    "Token": "streamkeep.security",
    "TopicPartition": "streamkeep.topic_partition",
    "Transaction": "streamkeep.producer.producer",
    "errors": "streamkeep.errors",
}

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
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    module = importlib.import_module(_MODULES[name])
    found = globals()[name] = module if name == "errors" else getattr(module, name)
    return found


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
