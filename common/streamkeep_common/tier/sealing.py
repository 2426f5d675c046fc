"""Stores a message with its checksum, and names the object in which a check fails."""

from __future__ import annotations

from typing import TypeVar

from crc32c import crc32c
from google.protobuf.message import DecodeError, Message

from streamkeep_common.errors import CorruptLogError
from streamkeep_proto.v1.tier_pb2 import Sealed

M = TypeVar("M", bound=Message)


class DamagedObjectError(CorruptLogError):
    """An object in the bucket is missing or fails a check. No replica is at fault."""

    advice = "Put the object back from a copy of the bucket, or run `streamctl tier repair --deep`."

    @classmethod
    def of(cls, key: str, reason: str) -> DamagedObjectError:
        return cls(f"object {key} in the bucket is damaged: {reason}")

    @classmethod
    def missing(cls, key: str) -> DamagedObjectError:
        return cls(f"object {key} is missing from the bucket")


def sealed(message: Message) -> Sealed:
    body = message.SerializeToString(deterministic=True)
    return Sealed(body=body, crc32c=crc32c(body))


def seal(message: Message) -> bytes:
    return sealed(message).SerializeToString()


def unseal(kind: type[M], data: bytes, key: str) -> M:
    """Parse what `seal` returned, which was stored under `key`. Raises DamagedObjectError."""
    return opened(kind, parsed(Sealed, data, key), key)


def opened(kind: type[M], envelope: Sealed, key: str) -> M:
    """Verify and parse the message in `envelope`. Raises DamagedObjectError."""
    body = envelope.body
    if not envelope.HasField("crc32c") or crc32c(body) != envelope.crc32c:
        raise DamagedObjectError.of(key, "it does not match its checksum")
    return parsed(kind, body, key)


def parsed(kind: type[M], data: bytes, key: str) -> M:
    """Parse a message. Raises DamagedObjectError."""
    try:
        return kind.FromString(data)
    except DecodeError:
        raise DamagedObjectError.of(key, f"it does not parse as {kind.__name__}") from None
