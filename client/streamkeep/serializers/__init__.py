"""Serializers convert keys and values to and from bytes. These need only the standard library.

    async with Producer("localhost:7101", key_serializer=STR, value_serializer=JSON) as producer: ...

`streamkeep.serializers.protobuf` and `streamkeep.serializers.pydantic` handle message and model classes, and
`streamkeep.serializers.registry` uses a schema registry. A serializer never sees None: a missing key and a
tombstone stay None, whatever the topic's types are.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import cache
from operator import index
from typing import TYPE_CHECKING, Any, Protocol, TypeVar, runtime_checkable

from streamkeep_common.errors import StreamkeepError, UnavailableError

if TYPE_CHECKING:
    from typing_extensions import TypeVar as DefaultTypeVar

    K = DefaultTypeVar("K", default=bytes)
    V = DefaultTypeVar("V", default=bytes)
else:
    K = TypeVar("K")
    V = TypeVar("V")
"""The key and value types. They default to bytes, so `Producer` means `Producer[bytes, bytes]`."""

T = TypeVar("T")


class Serializer(Protocol[T]):
    """Converts values of one type to and from bytes. Instances are stateless, so clients may share them.

    Equal keys must produce equal bytes, because a key's bytes select the partition.
    """

    @property
    def name(self) -> str:
        """A short name for error messages, such as "str", "json" or the name of a message class."""

    def encode(self, value: T) -> bytes:
        """Serialize a value. Raises TypeError or ValueError if it cannot be serialized."""

    def decode(self, data: bytes) -> T:
        """Deserialize a value. Raises ValueError for bytes that `encode` could not have produced."""


@runtime_checkable
class FetchesSchemas(Protocol):
    """The optional methods of a serializer that needs schemas from a registry.

    Clients call them so that `encode` and `decode`, which run on the event loop, never wait for the network.
    """

    def can_decode(self, values: Iterable[bytes | None]) -> bool:
        """Return whether `decode` can handle these keys or values without calling the registry."""

    async def prepare(self, values: Iterable[bytes | None]) -> None:
        """Start fetching the schemas of these keys or values, and wait briefly. Callers repeat this until
        `can_decode` is true.
        """

    async def prepare_to_encode(self) -> None:
        """Register or fetch the schema that `encode` writes with, unless that has been done."""


class SchemaRegistryError(StreamkeepError):
    """A schema registry refused a request or sent an unusable schema. The record is not at fault, so a
    consumer does not skip it as it may skip an undecodable one.
    """

    advice = "Check the schema registry's URL and credentials."


class SchemaRegistryUnavailableError(SchemaRegistryError, UnavailableError):
    """A schema registry could not be reached, or kept failing, until the timeout."""

    advice = "Check that the schema registry is running, and try again."


class BytesSerializer:
    """Passes bytes through unchanged, at no cost. This is the default."""

    name = "bytes"

    def encode(self, value: bytes) -> bytes:
        """Return the value unchanged. Raises TypeError unless it is bytes."""
        if not isinstance(value, bytes):
            raise TypeError(f"expected bytes, not {type(value).__name__}")
        return value

    def decode(self, data: bytes) -> bytes:
        """Return the bytes unchanged."""
        return data


class StrSerializer:
    """Text as UTF-8, as Kafka's StringSerializer writes it."""

    name = "str"

    def encode(self, value: str) -> bytes:
        """Encode text as UTF-8. Raises TypeError unless it is a str, and ValueError for a lone surrogate."""
        if not isinstance(value, str):
            raise TypeError(f"expected a str, not {type(value).__name__}")
        return value.encode()

    def decode(self, data: bytes) -> str:
        """Decode UTF-8. Raises ValueError (UnicodeDecodeError) if it is invalid."""
        return data.decode()


class IntSerializer:
    """Signed 64-bit integers as 8 big-endian bytes, as Kafka's LongSerializer writes them."""

    name = "int"

    def encode(self, value: int) -> bytes:
        """Encode an integer. Raises TypeError for other types, and ValueError if it needs more than 8
        bytes."""
        try:
            return index(value).to_bytes(8, "big", signed=True)
        except TypeError:
            raise TypeError(f"expected an int, not {type(value).__name__}") from None
        except OverflowError:
            raise ValueError(f"{value} does not fit into 8 bytes") from None

    def decode(self, data: bytes) -> int:
        """Decode an integer. Raises ValueError unless `data` has exactly 8 bytes."""
        if len(data) != 8:
            raise ValueError(f"expected 8 bytes, not {len(data)}")
        return int.from_bytes(data, "big", signed=True)


class JsonSerializer:
    """Compact UTF-8 JSON with sorted object members, so that equal keys produce equal bytes.

    NaN and infinities are not valid JSON and cannot be written. They can be read, since other programs write
    them. A dict's keys must be strings, since any other would be read back as a string.
    """

    name = "json"

    def encode(self, value: Any) -> bytes:
        """Encode JSON. Raises TypeError for an unsupported type, and ValueError for NaN and cycles."""
        encode, find_doubtful_key = _json_functions()
        try:
            text = encode(value)
        except RecursionError:
            raise ValueError("the value is nested too deeply for JSON") from None
        except _NotJsonError as error:
            raise TypeError(_not_json(value, error.item)) from None
        if find_doubtful_key(text):
            _check_keys(value)
        return text.encode()

    def decode(self, data: bytes) -> Any:
        """Decode JSON. Raises ValueError (json.JSONDecodeError or UnicodeDecodeError) if it is invalid."""
        from json import loads

        try:
            return loads(data.decode("utf-8-sig"))  # given bytes, it may mistake binary for UTF-16
        except RecursionError:
            raise ValueError("the JSON is nested too deeply") from None


@cache
def _json_functions() -> tuple[Callable[[Any], str], Callable[[str], object]]:
    """Return the function that encodes, and one that searches its text for a key that may have been no
    string. They are created on first use, so that programs that do not use JSON never import `json`.
    """
    import re
    from json import JSONEncoder

    encoder = JSONEncoder(
        ensure_ascii=False, allow_nan=False, sort_keys=True, separators=(",", ":"), default=_whole_number
    )
    # Strings cannot be sorted among other keys, so the first key of each object stands for all.
    return encoder.encode, re.compile(r'\{"(?:-?[0-9][-+.e0-9]*|true|false|null)":').search


def _check_keys(value: object) -> None:
    """Raise TypeError for a key that is no string. The value has been encoded, so it has no cycle."""
    pending = [value]
    while pending:
        if isinstance(each := pending.pop(), dict):
            if not isinstance(key := next(iter(each), ""), str):
                raise TypeError(
                    f"the key {key!r} would be read as a string; convert the keys with str(), or use a "
                    "PydanticSerializer, which restores their type"
                )
            pending += each.values()
        elif isinstance(each, (list, tuple)):
            pending += each


def _whole_number(value: Any) -> int:
    """Convert an integer type that `json` cannot serialize, such as numpy's, to an int. Raises TypeError for
    any other value.
    """
    try:
        return index(value)
    except TypeError:
        raise _NotJsonError(value) from None


class _NotJsonError(TypeError):
    def __init__(self, item: object) -> None:
        self.item = item


def _not_json(value: object, item: object) -> str:
    """Return the message for an `item` of `value` that JSON cannot hold, with the path to it."""
    pending, seen, where = [("", value)], set(), ""
    while pending and not where:
        path, each = pending.pop()
        if each is item:
            where = path and f" at {path[:200]}"
        elif isinstance(each, dict | list | tuple) and id(each) not in seen:
            seen.add(id(each))
            members = list(each.items() if isinstance(each, dict) else enumerate(each))
            pending += [(f"{path}[{name!r}]", member) for name, member in reversed(members)]
    return (
        f"Object of type {type(item).__name__} is not JSON serializable{where}; convert it, as with str(), "
        "or use a PydanticSerializer, which also restores such types"
    )


BYTES: Serializer[bytes] = BytesSerializer()
STR: Serializer[str] = StrSerializer()
INT: Serializer[int] = IntSerializer()
JSON: Serializer[Any] = JsonSerializer()

__all__ = ["BYTES", "INT", "JSON", "STR", "Serializer"]
