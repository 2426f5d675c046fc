"""The messages of DescribeLogDirs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from streamkeep_broker.kafka.wire.schema import Api, Int16, Int32, Int64, field, message


@message
class DescribableLogDirTopic:
    topic: str
    partitions: Sequence[Int32]


@message
class DescribeLogDirsRequest:
    topics: Sequence[DescribableLogDirTopic] | None = None


@message
class DescribeLogDirsPartition:
    partition_index: Int32
    partition_size: Int64
    offset_lag: Int64 = 0
    is_future_key: bool = False


@message
class DescribeLogDirsTopic:
    name: str
    partitions: Sequence[DescribeLogDirsPartition]


@message
class DescribeLogDirsResult:
    error_code: Int16 = 0
    log_dir: str
    topics: Sequence[DescribeLogDirsTopic] = ()
    total_bytes: Int64 = field(since=4, default=-1)
    usable_bytes: Int64 = field(since=4, default=-1)


@message
class DescribeLogDirsResponse:
    throttle_time_ms: Int32 = 0
    error_code: Int16 = field(since=3, default=0)
    results: Sequence[DescribeLogDirsResult] = ()


DESCRIBE_LOG_DIRS: Final = Api(
    key=35,
    name="DescribeLogDirs",
    min_version=0,
    max_version=4,
    flexible_since=2,
    request=DescribeLogDirsRequest,
    response=DescribeLogDirsResponse,
)
