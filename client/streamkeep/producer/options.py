"""The producer's options and their validation."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields
from typing import Any, Literal, TypedDict, get_args

from streamkeep.producer.interceptors import ProducerInterceptor
from streamkeep.security import Credentials, Tls
from streamkeep_common.limits import MAX_TRANSACTIONAL_ID, MIB
from streamkeep_common.partitioning import Partitioner
from streamkeep_common.records import Codec
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.network import Network

Compression = Literal["none", "gzip", "snappy", "lz4", "zstd"]

MAX_IN_FLIGHT = 5
"""The highest allowed `max_in_flight`. A broker remembers this many batches per producer and partition to
detect duplicates (KIP-98).
"""

MAX_BATCH_BYTES = MIB


class ProducerArguments(TypedDict, total=False):
    """The arguments of `Producer` that do not depend on its key and value types. `Producer` documents
    them."""

    linger_ms: float
    batch_bytes: int
    buffer_bytes: int
    compression: Compression
    delivery_timeout_ms: int
    max_in_flight: int
    partitioner: Partitioner
    transactional_id: str
    transaction_timeout_ms: int
    client_id: str
    interceptors: Sequence[ProducerInterceptor]
    tls: Tls | None
    credentials: Credentials | None
    network: Network | None
    clock: Clock | None
    rng: random.Random | None


@dataclass(frozen=True, slots=True, kw_only=True)
class ProducerOptions:
    """The options that `Producer` documents. Raises ValueError if one is invalid."""

    linger_ms: float = 5
    batch_bytes: int = MAX_BATCH_BYTES
    buffer_bytes: int = 64 * MIB
    compression: Compression = "none"
    delivery_timeout_ms: int = 120_000
    max_in_flight: int = MAX_IN_FLIGHT
    partitioner: Partitioner = "murmur2"
    transactional_id: str = ""
    transaction_timeout_ms: int = 60_000
    client_id: str = ""
    tls: Tls | None = None
    credentials: Credentials | None = None

    def __post_init__(self) -> None:
        _check(self.linger_ms >= 0, "linger_ms cannot be negative")
        _check(0 < self.batch_bytes <= MAX_BATCH_BYTES, f"batch_bytes must be from 1 to {MAX_BATCH_BYTES}")
        _check(self.buffer_bytes >= self.batch_bytes, "buffer_bytes must be at least batch_bytes")
        _check(self.delivery_timeout_ms > 0, "delivery_timeout_ms must be positive")
        _check(1 <= self.max_in_flight <= MAX_IN_FLIGHT, f"max_in_flight must be from 1 to {MAX_IN_FLIGHT}")
        _check(
            self.compression.upper() in Codec.__members__,
            f"compression must be none, gzip, snappy, lz4 or zstd, not '{self.compression}'",
        )
        _check(
            self.partitioner in get_args(Partitioner),
            f"partitioner must be murmur2 or crc32, not '{self.partitioner}'",
        )
        _check(0 < self.transaction_timeout_ms < 2**31, "transaction_timeout_ms must be from 1 to 2147483647")
        _check(
            isinstance(self.transactional_id, str)
            and len(self.transactional_id) <= MAX_TRANSACTIONAL_ID
            and self.transactional_id.isprintable(),
            f"transactional_id must be a string of at most {MAX_TRANSACTIONAL_ID} printable characters",
        )

    @property
    def codec(self) -> Codec:
        return Codec[self.compression.upper()]


def options_of(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Select the constructor arguments that `ProducerOptions` takes."""
    return {each.name: arguments[each.name] for each in fields(ProducerOptions)}


def _check(is_valid: bool, message: str) -> None:  # noqa: FBT001 - reads as an assertion
    if not is_valid:
        raise ValueError(message)
