"""Encodes JSON, in the form that `JsonView` shows, as Protobuf. No I/O.

Protobuf's own parser rounds numbers and skips what is not base64, so scalars are converted before it sees
them. A value is stored exactly or refused.
"""

from __future__ import annotations

import re
from base64 import b64encode
from collections.abc import Iterable, Iterator
from contextlib import suppress
from decimal import Decimal
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.json_format import ParseDict, ParseError
from google.protobuf.message import EncodeError
from google.protobuf.message_factory import GetMessageClass
from google.protobuf.wrappers_pb2 import BytesValue

from streamkeep.datatypes.messages import CONFLUENT_DECIMAL, OpenPool, convert_unknown_anys
from streamkeep.serializers.registry.formats import DescriptorFormat, MessageFormat
from streamkeep.serializers.registry.json_values import MisfitError, binary, floating, misfit, whole

_INTEGERS = {
    FieldDescriptor.CPPTYPE_INT32: range(-(2**31), 2**31),
    FieldDescriptor.CPPTYPE_INT64: range(-(2**63), 2**63),
    FieldDescriptor.CPPTYPE_UINT32: range(2**32),
    FieldDescriptor.CPPTYPE_UINT64: range(2**64),
}
_FLOATING = {FieldDescriptor.CPPTYPE_FLOAT: "float", FieldDescriptor.CPPTYPE_DOUBLE: "double"}
_INTEGER_TEXT = re.compile(r"0|-?[1-9][0-9]{0,19}")
_TEXT_FORMS = {
    "google.protobuf.Duration": (re.compile(r"-?[0-9]+(\.[0-9]{1,9})?s"), "a duration such as 1.5s"),
    "google.protobuf.Timestamp": (
        re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:[0-5]\d(\.\d{1,9})?(Z|[-+]\d\d:\d\d)", re.ASCII),
        "a time such as 2024-03-25T14:30:00Z",
    ),
    "google.protobuf.FieldMask": (re.compile(".*"), "a string"),
}
_MAX_DECIMAL_DIGITS = 1_000


class ProtobufJson:
    """Encodes one message type of a schema. Raises ValueError if `message` does not identify one.

    Without `message`, the type is the only top-level one that no other type contains.
    """

    def __init__(self, form: DescriptorFormat, message: str | None) -> None:
        self._class = GetMessageClass(_chosen(form._file, message))
        self._format = MessageFormat(self._class)

    def encode(self, value: Any) -> bytes:
        """Encode parsed JSON whose fractions are Decimals. Raises ValueError."""
        descriptor = self._class.DESCRIPTOR
        pool: Any = OpenPool(descriptor.file.pool)
        try:
            message = ParseDict(_message(value, descriptor, "$"), self._class(), descriptor_pool=pool)
            convert_unknown_anys(message, lambda data: BytesValue.FromString(data).value)
            return self._format.encode(message)
        except (ParseError, EncodeError) as error:
            raise ValueError(str(error).splitlines()[0]) from None


def _chosen(file: Any, name: str | None) -> Any:
    top = list(file.message_types_by_name.values())
    every = list(_with_nested(top))
    if name is None:
        pairs = (
            (each, field.message_type) for each in top for it in _with_nested([each]) for field in it.fields
        )
        contained = {part.full_name for each, part in pairs if part and part.full_name != each.full_name}
        found = [each for each in top if each.full_name not in contained]
    else:
        found = [each for each in every if name in (each.full_name, each.full_name[len(file.package) + 1 :])]
    if len(found) != 1:
        names = ", ".join(each.full_name for each in every if not each.GetOptions().map_entry)
        problem = "needs the name of a message" if name is None else f"has no message {name[:100]!r}"
        raise ValueError(f"{problem}; it has {names[:1_000] or 'none'}")
    return found[0]


def _with_nested(descriptors: Iterable[Any]) -> Iterator[Any]:
    for each in descriptors:
        yield each
        yield from _with_nested(each.nested_types)


def _message(value: Any, descriptor: Any, path: str) -> Any:
    name, file = descriptor.full_name, descriptor.file.name
    if name == CONFLUENT_DECIMAL and type(value) in (int, Decimal):
        return _decimal(Decimal(value), path)
    if name in _TEXT_FORMS:
        if not (isinstance(value, str) and _TEXT_FORMS[name][0].fullmatch(value)):
            raise misfit(path, value, _TEXT_FORMS[name][1])
        return value
    if file == "google/protobuf/struct.proto":
        return _free_form(value, path)
    if file == "google/protobuf/wrappers.proto":
        return _single(value, descriptor.fields_by_name["value"], path)
    if not isinstance(value, dict):
        raise misfit(path, value, "an object")
    return (
        _any(value, descriptor, path) if name == "google.protobuf.Any" else _fields(value, descriptor, path)
    )


def _fields(value: dict[str, Any], descriptor: Any, path: str) -> dict[str, Any]:
    known = {each.json_name: each for each in descriptor.fields} | dict(descriptor.fields_by_name)
    converted = {}
    for name, each in value.items():
        if (field := known.get(name)) is None:
            raise MisfitError(f"{path}: {descriptor.full_name} has no field {name[:100]!r}")
        if field.json_name in converted:
            raise MisfitError(f"{path}: the field {field.name!r} is given twice")
        converted[field.json_name] = _field(each, field, f"{path}.{name}")
    return converted


def _field(value: Any, field: Any, path: str) -> Any:
    if value is None and (field.has_presence or field.is_repeated):
        return None
    if not field.is_repeated:
        return _single(value, field, path)
    if not (field.message_type and field.message_type.GetOptions().map_entry):
        if not isinstance(value, list):
            raise misfit(path, value, "an array")
        return [_single(each, field, f"{path}[{at}]") for at, each in enumerate(value)]
    if not isinstance(value, dict):
        raise misfit(path, value, "an object")
    key, item = field.message_type.fields
    for name in value if key.cpp_type in _INTEGERS else ():
        _single(name, key, path)
    return {name: _single(each, item, f"{path}.{name}") for name, each in value.items()}


def _single(value: Any, field: Any, path: str) -> Any:
    if field.message_type:
        return _message(value, field.message_type, path)
    if field.cpp_type in _INTEGERS:  # Protobuf's JSON mapping writes large integers in quotes.
        is_quoted = isinstance(value, str) and _INTEGER_TEXT.fullmatch(value)
        return whole(int(value) if is_quoted else value, _INTEGERS[field.cpp_type], path)
    if field.cpp_type in _FLOATING:
        number = floating(value, _FLOATING[field.cpp_type], path)
        return value if isinstance(value, str) else number
    if field.type == FieldDescriptor.TYPE_BYTES:
        return b64encode(binary(value, path)).decode()
    if field.enum_type:
        if type(value) is int or (isinstance(value, str) and value in field.enum_type.values_by_name):
            return value
        raise misfit(path, value, f"one of {', '.join(list(field.enum_type.values_by_name)[:20])}")
    is_boolean = field.type == FieldDescriptor.TYPE_BOOL
    if not isinstance(value, bool if is_boolean else str):
        raise misfit(path, value, "true or false" if is_boolean else "a string")
    return value


def _free_form(value: Any, path: str) -> Any:
    if isinstance(value, dict):
        return {name: _free_form(each, f"{path}.{name}") for name, each in value.items()}
    if isinstance(value, list):
        return [_free_form(each, f"{path}[{at}]") for at, each in enumerate(value)]
    return floating(value, "double", path) if type(value) in (int, Decimal) else value


def _any(value: dict[str, Any], descriptor: Any, path: str) -> dict[str, Any]:
    fields, packed = dict(value), None
    url = fields.pop("@type", None)
    with suppress(KeyError):
        packed = descriptor.file.pool.FindMessageTypeByName(str(url).rpartition("/")[2])
    if packed is None:
        if not isinstance(url, str) or fields.keys() != {"value"}:
            raise misfit(
                f"{path}.@type", url, 'a type that the schema has or imports, or a "value" in base64'
            )
        return {"@type": url, "value": b64encode(binary(fields["value"], f"{path}.value")).decode()}
    if packed.file.package != "google.protobuf" or packed.name == "Empty":
        return {"@type": url, **_fields(fields, packed, path)}
    if fields.keys() != {"value"}:
        raise misfit(path, value, 'the fields "@type" and "value"')
    return {"@type": url, "value": _message(fields["value"], packed, f"{path}.value")}


def _decimal(number: Decimal, path: str) -> dict[str, Any]:
    sign, digits, exponent = number.as_tuple()
    if max(len(digits), abs(int(exponent))) > _MAX_DECIMAL_DIGITS:
        raise misfit(path, number, f"a number with up to {_MAX_DECIMAL_DIGITS} digits")
    unscaled = int(Decimal((sign, digits, 0)))
    data = unscaled.to_bytes((unscaled.bit_length() + 8) // 8, signed=True)
    return {"value": b64encode(data).decode(), "precision": len(digits), "scale": -int(exponent)}
