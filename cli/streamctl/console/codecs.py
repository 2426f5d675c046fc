"""The formats in which the console shows and accepts keys and values, besides a registry's. No I/O."""

from __future__ import annotations

import struct
from base64 import b64decode, b64encode
from collections.abc import Callable
from typing import NamedTuple
from uuid import UUID

AUTO = "auto"
"""The default format: JSON for what was written with a registered schema, and otherwise the stored text."""


class Codec(NamedTuple):
    """A format. Both functions raise ValueError or `struct.error` for input that is not in it."""

    title: str
    show: Callable[[bytes], bytes]
    parse: Callable[[str], bytes]


def _number(title: str, layout: str, kind: Callable[[str], float]) -> Codec:
    """Return the format of one of Kafka's Java serializers, which write numbers big-endian."""
    return Codec(
        title,
        lambda data: repr(struct.unpack(layout, data)[0]).encode(),
        lambda text: struct.pack(layout, kind(text)),
    )


CODECS = {
    "text": Codec("Text", bytes, str.encode),
    "hex": Codec("Hex", lambda data: data.hex().encode(), bytes.fromhex),
    "base64": Codec("Base64", b64encode, lambda text: b64decode("".join(text.split()), validate=True)),
    "int32": _number("32-bit integer", ">i", int),
    "int64": _number("64-bit integer", ">q", int),
    "double": _number("Double", ">d", float),
    "uuid": Codec("16-byte UUID", lambda data: str(UUID(bytes=data)).encode(), lambda text: UUID(text).bytes),
}
TITLES = {AUTO: "Automatic", **{name: each.title for name, each in CODECS.items()}}


def shown(data: bytes, form: str) -> bytes | None:
    """Return stored bytes as UTF-8 text in a format, or None if they are not in that format."""
    try:
        return CODECS[form].show(data)
    except (ValueError, struct.error):
        return None


def parsed(text: str, form: str, part: str) -> bytes:
    """Return the bytes to store for a typed key or value. Raises ValueError, which names the `part`."""
    try:
        return CODECS[form].parse(text)
    except (ValueError, struct.error):
        raise ValueError(f"the {part} '{text[:40]}' is not in the format {CODECS[form].title}") from None
