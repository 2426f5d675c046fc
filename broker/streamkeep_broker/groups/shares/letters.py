"""What a share group's dead letters contain, and who may have them written where (KIP-1191).

A broker writes them with no caller, so it acts with the current rights of those who set the group's
dead-letter configs, its *setters*. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from streamkeep_broker.groups.topics import Topics
from streamkeep_broker.hosting.internal_topic import NO_PRODUCER
from streamkeep_common.authorization.terms import READ, WRITE
from streamkeep_common.errors import (
    AuthorizationFailedError,
    InvalidRequestError,
    InvalidSettingError,
)
from streamkeep_common.image import TopicImage
from streamkeep_common.records import FRAME_HEADER_BYTES, Codec, decode_batch, encode_batch
from streamkeep_common.records.check import ConvertedRecords
from streamkeep_common.settings import TopicSettings
from streamkeep_common.share_groups import COPY_RECORD, DEAD_LETTER_TOPIC
from streamkeep_proto.v1.group_records_pb2 import GroupConfigsRecord
from streamkeep_proto.v1.groups_pb2 import AlterGroupConfigsRequest, ConfigSetter
from streamkeep_proto.v1.records_pb2 import RecordBatch

MAX_SETTERS: Final = 16
MAX_SETTER_BYTES: Final = 32 * 1024
_REJECTED: Final = "Offset rejected by client."
_EXHAUSTED: Final = "Offset delivery count exceeded the threshold."
_OVERHEAD_BYTES: Final = 16
"""More than a batch needs for the lengths of a key and value, or of a header."""


class Destination(NamedTuple):
    """A group's dead-letter configs. Without a `topic`, it has no dead letters."""

    topic: str
    copies: bool

    @classmethod
    def of(cls, configs: Mapping[str, str]) -> Destination:
        return cls(configs.get(DEAD_LETTER_TOPIC, ""), configs.get(COPY_RECORD) == "true")


class Letter(NamedTuple):
    offset: int
    """The offset of the record that it stands for."""
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes]]

    @property
    def size_bytes(self) -> int:
        headers_bytes = sum(len(name) + len(value) + _OVERHEAD_BYTES for name, value in self.headers)
        return len(self.key or b"") + len(self.value or b"") + headers_bytes + _OVERHEAD_BYTES


def letter_headers(
    group: str, source: tuple[str, int, int], *, delivery_count: int, is_rejected: bool
) -> list[tuple[str, bytes]]:
    """`source` is the record's topic, partition and offset."""
    values = {
        **dict(zip(("topic", "partition", "offset"), source, strict=True)),
        "group": group,
        "delivery.count": delivery_count,
        "message": _REJECTED if is_rejected else _EXHAUSTED,
    }
    return [(f"__dlq.errors.{name}", str(value).encode()) for name, value in values.items()]


def encode_letters(letters: Sequence[Letter], now_ms: int, limit_bytes: int) -> RecordBatch:
    """Return a batch, which is compressed only if it must be. Raises BatchTooLargeError."""
    return encode_batch(
        keys=[each.key for each in letters],
        values=[each.value for each in letters],
        headers={index: each.headers for index, each in enumerate(letters)},
        timestamps_ms=now_ms,
        codec=Codec.ZSTD if sum(each.size_bytes for each in letters) > limit_bytes else Codec.NONE,
        producer_id=NO_PRODUCER,
        producer_epoch=0,
        base_sequence=0,
    ).whole()


def describe_letters(batch: RecordBatch) -> ConvertedRecords:
    """Return what a topic's settings are checked against, for a batch from `encode_letters`."""
    keys = decode_batch(batch, check=False).keys or [None]
    return ConvertedRecords(
        received_bytes=FRAME_HEADER_BYTES + len(batch.records),
        first_null_key=keys.index(None) if None in keys else None,
        min_timestamp_ms=batch.max_timestamp_ms,
    )


# --- access ---


def is_vouched_for(request: AlterGroupConfigsRequest, before: Destination, after: Destination) -> bool:
    """Return whether the caller of this change becomes a setter, and so needs a setter's rights."""
    if not any(after) or (request.creates_share_group and after == before):
        return False
    return DEAD_LETTER_TOPIC in request.configs or COPY_RECORD in request.configs


def setters_after(
    request: AlterGroupConfigsRequest,
    current: GroupConfigsRecord,
    configs: Mapping[str, str],
    caller: ConfigSetter | None,
) -> list[ConfigSetter]:
    """Return the setters of `configs`, which the request leads to. `caller` is None without ACLs."""
    after = Destination.of(configs)
    if not is_vouched_for(request, Destination.of(current.values), after):
        return list(current.setters) if any(after) else []
    # Naming a topic does not vouch for the copies that someone else has turned on.
    kept = []
    if caller is not None and after.copies and COPY_RECORD not in request.configs:
        caller.has_only_named = True
        kept = [each for each in current.setters if not each.has_only_named]
    unique = {it.SerializeToString(): it for it in (caller, *request.setters, *kept) if it is not None}
    if len(unique) > MAX_SETTERS or any(len(each) > MAX_SETTER_BYTES for each in unique):
        raise InvalidRequestError(
            f"dead-letter configs can have {MAX_SETTERS} setters of {MAX_SETTER_BYTES} bytes each; "
            f"set {COPY_RECORD} again"
        )
    return list(unique.values())


def check_setters(topics: Topics, setters: Iterable[ConfigSetter], source: str, to: Destination) -> None:
    """Raise AuthorizationFailedError unless each setter could write these letters themselves."""
    if not topics.is_restricted:
        return
    needs = [(WRITE, to.topic), *([(READ, source)] if to.copies else [])]
    config = COPY_RECORD if to.copies else DEAD_LETTER_TOPIC
    advice = f"a user who may {' and '.join(f'{it} {topic}' for it, topic in needs)} must set {config} again"
    if not (setters := list(setters)):
        raise AuthorizationFailedError(f"the configs were set while no ACLs were enforced; {advice}")
    for setter in setters:
        for operation, topic in needs:
            if not topics.allows(setter, operation, topic):
                raise AuthorizationFailedError(
                    f"{setter.principal}, who set the configs, has no {operation} access to topic "
                    f"{topic}; grant it, or {advice}"
                )


def check_destination(topic: TopicImage, prefix: str) -> None:
    """Raise InvalidSettingError unless the topic accepts dead letters."""
    if not topic.name.startswith(prefix):
        raise InvalidSettingError(
            f"its name must begin with {prefix!r}, the brokers' kafka_share_dead_letter_prefix"
        )
    if topic.internal or TopicSettings.of(topic.settings).share_dead_letters != "on":
        raise InvalidSettingError(
            "it must opt in with share_dead_letters=on, or Kafka's errors.deadletterqueue.group.enable=true"
        )
