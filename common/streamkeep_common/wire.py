"""Builds protobuf messages from separately serialized fields, so that large fields are copied only once.

A protobuf message is the concatenation of its fields (https://protobuf.dev/programming-guides/encoding/).
Protobuf therefore serializes the small fields, and a large field is appended unchanged.
"""

from __future__ import annotations

from functools import lru_cache

_BYTES = [bytes((value,)) for value in range(256)]
_TAGS = [_BYTES[number << 3 | 2] for number in range(16)]  # wire type 2: length-delimited


def field(number: int, *contents: bytes) -> tuple[bytes, ...]:
    """Encode a protobuf bytes or message field with this field number (1 to 15).

    The contents stay separate byte strings, to avoid a copy.
    """
    size = sum(map(len, contents))
    return (_TAGS[number], _BYTES[size] if size < 0x80 else varint(size), *contents)


@lru_cache(maxsize=2048)  # Small batches have few sizes.
def head(number: int, size: int) -> bytes:
    """Return the tag and the length that begin a bytes or message field with this field number (1 to 15)."""
    return _TAGS[number] + varint(size)


def tag(number: int) -> bytes:
    """Return the tag that begins a bytes or message field with this field number (1 to 15)."""
    return _TAGS[number]


def varint(value: int) -> bytes:
    """Encode a length."""
    if value < 0x80:
        return _BYTES[value]
    if value < 0x4000:  # the size of most small batches
        return _BYTES[value & 0x7F | 0x80] + _BYTES[value >> 7]
    out = bytearray()
    while value > 0x7F:
        out.append((value & 0x7F) | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)
