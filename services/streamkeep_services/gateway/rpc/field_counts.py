"""Counts the fields of a large gRPC request before it is parsed. Performs no I/O.

An empty record or header takes two bytes on the wire, and up to fifty times as much once it is parsed.
"""

from __future__ import annotations

from google.protobuf.message import Message

from streamkeep.gateway.v1 import gateway_pb2 as pb
from streamkeep_common.limits import MAX_HEADERS_PER_RECORD
from streamkeep_services.gateway.options import MAX_GRPC_RECORDS, MAX_REQUEST_HEADERS, TOO_MANY_HEADERS

MAX_ITEMS = 100_000
"""The most fields of any other request. No stream has nearly as many records to answer."""

_HARMLESS_BYTES = 2 * MAX_REQUEST_HEADERS
"""A message of this size cannot have too many headers, or other items that would take much memory."""
_SINGLE_FIELDS = 32
"""Room for the fields that are not repeated. The exact limits are checked after parsing."""
_VARINT, _DELIMITED = 0, 2
_FIXED_BYTES = {1: 8, 5: 4}
_RECORDS_TAG = pb.PublishRequest.RECORDS_FIELD_NUMBER << 3 | _DELIMITED
_HEADERS_TAG = pb.NewRecord.HEADERS_FIELD_NUMBER << 3 | _DELIMITED
_ITEM_STARTS = (_RECORDS_TAG, _HEADERS_TAG, _RECORDS_TAG | 0x80, _HEADERS_TAG | 0x80)
"""The bytes with which a record or a header can begin, also if its tag is longer than it needs to be."""
_OTHER_BYTES = bytes(each for each in range(256) if each not in _ITEM_STARTS)


class _MalformedError(Exception):
    """The bytes are no protobuf message."""


def check_field_counts(data: bytes, kind: type[Message]) -> None:
    """Raise ValueError if a request has so many items that parsing it would take much memory."""
    if len(data) <= _HARMLESS_BYTES:
        return
    try:
        if kind is pb.PublishRequest:
            _check_publish(data)
        else:
            _fields(data, range(len(data)), MAX_ITEMS, "a message may have at most {} items")
    except _MalformedError:
        raise ValueError(f"the message is not a {kind.__name__}") from None


def _check_publish(data: bytes) -> None:
    # Visiting each field adds nearly half to the cost of a request. That is needless if too few of its
    # bytes could begin an item.
    if len(data.translate(None, _OTHER_BYTES)) <= MAX_REQUEST_HEADERS:
        return
    fields = _fields(data, range(len(data)), MAX_GRPC_RECORDS, "a request may have at most {} records")
    headers = 0
    for record in (span for tag, span in fields if tag == _RECORDS_TAG):
        parts = _fields(data, record, MAX_HEADERS_PER_RECORD, "a record may have at most {} headers")
        headers += sum(tag == _HEADERS_TAG for tag, _ in parts)
        if headers > MAX_REQUEST_HEADERS:
            raise ValueError(TOO_MANY_HEADERS)


def _fields(data: bytes, message: range, limit: int, refusal: str) -> list[tuple[int, range]]:
    """Return the tag of each field of the message at this place in `data`, and the place of its contents."""
    fields: list[tuple[int, range]] = []
    position = message.start
    while position < message.stop:
        if len(fields) == limit + _SINGLE_FIELDS:
            raise ValueError(refusal.format(limit))
        tag, position = _varint(data, position)
        wire_type = tag & 7
        if wire_type in _FIXED_BYTES:
            length = _FIXED_BYTES[wire_type]
        elif wire_type in (_VARINT, _DELIMITED):
            number, position = _varint(data, position)
            length = number if wire_type == _DELIMITED else 0
        else:
            raise _MalformedError
        if position + length > message.stop:
            raise _MalformedError
        fields.append((tag, range(position, position + length)))
        position += length
    return fields


def _varint(data: bytes, start: int) -> tuple[int, int]:
    """Return the number at `start`, and the position after it."""
    number = 0
    for index, byte in enumerate(data[start : start + 10]):
        number |= (byte & 0x7F) << 7 * index
        if byte < 0x80:
            return number, start + index + 1
    raise _MalformedError
