"""A blocking Kafka client for single requests, built on kio and so independent of the broker's codec."""

import dataclasses
import io
import socket
from datetime import timedelta
from functools import cache
from types import NoneType
from typing import get_args, get_origin, get_type_hints

from aiokafka.record.default_records import DefaultRecordBatchBuilder
from aiokafka.record.memory_records import MemoryRecords
from kio.index import load_request_schema, load_response_schema
from kio.serial import entity_reader, entity_writer

TIMEOUT_S = 60
_hints = cache(get_type_hints)
_ZERO = {"string": "", "bytes": b"", "records": b"", "bool": False, "uuid": None}


class WireClient:
    """One connection. A request's fields are keyword arguments, with dicts for nested structures."""

    def __init__(self, address):
        host, _, port = address.rpartition(":")
        self._socket = socket.create_connection((host, int(port)), timeout=TIMEOUT_S)
        self._responses = self._socket.makefile("rb")

    def close(self):
        self._responses.close()
        self._socket.close()

    def call(self, api, **fields):
        """Send a request of an API, given as its key and version, and return kio's response."""
        self.send(api, **fields)
        return self.receive(api)

    def send(self, api, **fields):
        key, version = api
        request, out = _build(load_request_schema(key, version), fields), io.BytesIO()
        header = request.__header_schema__(
            request_api_key=key, request_api_version=version, correlation_id=1, client_id="differential"
        )
        entity_writer(type(header))(out, header)
        entity_writer(type(request))(out, request)
        self._socket.sendall(len(out.getvalue()).to_bytes(4) + out.getvalue())

    def receive(self, api):
        size = self._responses.read(4)
        if not size:
            raise ConnectionResetError("the broker has closed the connection")
        schema, data = load_response_schema(*api), self._responses.read(int.from_bytes(size))
        _, header_bytes = entity_reader(schema.__header_schema__)(data, 0)
        return entity_reader(schema)(data, header_bytes)[0]


def _build(cls, given):
    """Create a kio message. A field without a default that is not given is zero or empty."""
    values = {}
    for field in dataclasses.fields(cls):
        if field.name in given or field.default is dataclasses.MISSING:
            hint, kafka_type = _hints(cls)[field.name], field.metadata.get("kafka_type", "")
            hint = get_args(hint)[0] if NoneType in get_args(hint) else hint
            value = given.get(field.name, () if get_origin(hint) is tuple else _ZERO.get(kafka_type, 0))
            if kafka_type.startswith("timedelta"):
                value = timedelta(milliseconds=value)
            elif get_origin(hint) is tuple and value is not None:
                value = tuple(each if kafka_type else _build(get_args(hint)[0], each) for each in value)
            values[field.name] = value
    assert given.keys() <= values.keys(), f"{cls.__name__} has no {given.keys() - values.keys()}"
    return cls(**values)


def batch(*values, key=b"k", timestamp=None, producer=(-1, -1, -1), codec=0, headers=(), transactional=False):
    """Encode one batch. `producer` is its id, epoch and first sequence number."""
    builder = DefaultRecordBatchBuilder(2, codec, transactional, *producer, 2**30)
    for offset, value in enumerate(values):
        builder.append(offset, timestamp and timestamp + offset, key, value, list(headers))
    return bytes(builder.build())


def records_of(data):
    """Decode the records of a fetch response, without control records."""
    found, batches = [], MemoryRecords(bytes(data or b""))
    while batches.has_next():
        one = batches.next_batch()
        assert one.validate_crc()
        found += [] if one.is_control_batch else list(one)
    return found
