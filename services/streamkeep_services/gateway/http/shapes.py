"""The queries and JSON bodies of the HTTP API. They validate requests, and make up the OpenAPI document."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import UNSET, Meta, Raw, Struct, UnsetType

from streamkeep_common.limits import MAX_HEADERS_PER_RECORD, MAX_PARTITIONS_PER_TOPIC, MAX_TIMESTAMP_MS
from streamkeep_services.gateway.options import MAX_HTTP_RECORDS, TIMEOUT_S

Json = Raw | UnsetType
Partition = Annotated[int, Meta(ge=0, le=MAX_PARTITIONS_PER_TOPIC - 1)]
Text = str | UnsetType | None
Format = Annotated[
    Literal["bytes", "registry"],
    Meta(description="With `registry`, JSON is converted with the registered schema."),
]
MessageType = Annotated[str, Meta(description="The message type, if the Protobuf schema has several.")]
Time = Annotated[int, Meta(ge=0, le=MAX_TIMESTAMP_MS)]
Delay = Annotated[int, Meta(ge=-MAX_TIMESTAMP_MS, le=MAX_TIMESTAMP_MS)]


class Strict(Struct, forbid_unknown_fields=True):
    """A misspelled name is an error."""


class FormatQuery(Strict):
    """The formats of keys and values."""

    key_format: Format = "bytes"
    value_format: Format = "bytes"


class RecordQuery(FormatQuery):
    """The rest of a record whose value is the body."""

    key_message: MessageType = ""
    value_message: MessageType = ""
    key: Annotated[str, Meta(description="The record's key.")] | UnsetType = UNSET
    partition: Annotated[Partition, Meta(description="By default the key decides.")] | UnsetType = UNSET
    header: Annotated[tuple[str, ...], Meta(description="The HTTP headers to store with the record.")] = ()
    due_ms: Annotated[Time, Meta(description="When the job is due, in ms since 1970.")] | UnsetType = UNSET
    due_after_ms: Annotated[Delay, Meta(description="When the job is due, in ms from now.")] | UnsetType = (
        UNSET
    )
    ignore: Annotated[
        tuple[str, ...], Meta(description="The sender's own query parameters, or `*` for all unknown ones.")
    ] = ()
    key_field: Annotated[
        tuple[str, ...],
        Meta(max_length=16, description="Instead of `key`: the JSON fields that make the key."),
    ] = ()

    def __post_init__(self) -> None:
        if self.key_field and self.key is not UNSET:
            raise ValueError("give either `key` or `key_field`, not both")


class BatchQuery(RecordQuery):
    """The options of a batch. With `split`, they include the rest of each record."""

    split: (
        Annotated[
            Literal["lines", "array"],
            Meta(description="The body has only the records' values, as JSON lines or as a JSON array."),
        ]
        | UnsetType
    ) = UNSET

    def __post_init__(self) -> None:
        super().__post_init__()
        for name in ("key", "key_field", "partition", "header", "due_ms", "due_after_ms"):
            if self.split is UNSET and getattr(self, name) not in (UNSET, ()):
                raise ValueError(f"`{name}` needs split=lines or split=array")


class EventsQuery(FormatQuery):
    """What to follow."""

    # Its schema has no default, because generated clients would send that beside the other kinds of start.
    start: Annotated[str, Meta(description="`latest` (the default), `earliest` or a cursor.")] | UnsetType = (
        UNSET
    )
    start_time_ms: (
        Annotated[Time, Meta(description="Instead of `start`: a timestamp, in ms since 1970.")] | UnsetType
    ) = UNSET
    start_offset: Annotated[
        tuple[Annotated[str, Meta(pattern="^[0-9]{1,9}:[0-9]{1,19}$")], ...],
        Meta(
            description="`PARTITION:OFFSET`. By default, the other partitions begin at their earliest record."
        ),
    ] = ()
    partition: Annotated[tuple[Partition, ...], Meta(description="By default, all partitions.")] = ()
    key: Annotated[str, Meta(description="Only the records with this key.")] | UnsetType = UNSET


class PageQuery(EventsQuery):
    """What to read once."""

    start: Annotated[str, Meta(description="`earliest` (the default), `latest` or a cursor.")] | UnsetType = (
        UNSET
    )
    limit: Annotated[int, Meta(ge=1, le=MAX_HTTP_RECORDS, description="The most records.")] = 100
    wait_ms: Annotated[
        int, Meta(ge=0, le=TIMEOUT_S * 1_000, description="How long to wait for a first record.")
    ] = 0


class Header(Strict):
    """Has either `value` or `value_base64`."""

    name: str
    value: Text = UNSET
    value_base64: bytes | UnsetType = UNSET


class Content(Strict, omit_defaults=True, kw_only=True):
    """A key and a value, each as text, as base64 or as JSON."""

    key: Text = UNSET
    key_base64: bytes | UnsetType = UNSET
    key_json: Json = UNSET
    value: Text = UNSET
    value_base64: bytes | UnsetType = UNSET
    value_json: Json = UNSET


class NewRecord(Content):
    """Has one form of the value, and at most one of the key. A `value` of null is a tombstone.

    A queue delivers it no earlier than `due_ms` (since 1970) or `due_after_ms` (from now).
    """

    headers: Annotated[tuple[Header, ...], Meta(max_length=MAX_HEADERS_PER_RECORD)] = ()
    partition: Partition | None = None
    timestamp_ms: Time | None = None
    due_ms: Time | None = None
    due_after_ms: Delay | None = None


class Batch(Strict):
    """Records to publish."""

    records: Annotated[list[NewRecord], Meta(min_length=1, max_length=MAX_HTTP_RECORDS)]


class Position(Struct):
    """Where a record is stored."""

    partition: int
    offset: int


class Positions(Struct):
    """One position for each record, in the request's order."""

    positions: list[Position]


class Record(Content, forbid_unknown_fields=False):
    """Keys and values are text if they are UTF-8, and otherwise base64.

    With the format `registry` they are JSON, unless `key_error` or `value_error` says why not.
    """

    partition: int
    offset: int
    timestamp_ms: int
    headers: list[Header]
    key_error: str | UnsetType = UNSET
    value_error: str | UnsetType = UNSET


class Page(Struct):
    """Pass `cursor` as the next `start`. `more` says that the end of the topic was not reached."""

    records: list[Record]
    cursor: str
    more: bool


class Error(Struct, omit_defaults=True):
    """`code` is gRPC's name for the status. `error_code` is Confluent's, on its routes.

    If records may have been stored, `outcomes` has S (stored), N (not stored) or U (unknown) for each.
    """

    status: int
    code: str
    message: str
    outcomes: str = ""
    error_code: int = 0


class ConfluentRecord(Strict):
    """The key and value are any JSON, or base64 strings, as the content type says."""

    key: Json = UNSET
    value: Json = UNSET
    partition: Partition | None = None


class ConfluentBatch(Strict):
    """A produce request of Confluent's REST API v2."""

    records: Annotated[list[ConfluentRecord], Meta(min_length=1, max_length=MAX_HTTP_RECORDS)]
    key_schema: None = None
    key_schema_id: None = None
    value_schema: None = None
    value_schema_id: None = None


class ConfluentOffset(Position):
    """A record that fails makes the whole request fail, so there is never an error here."""

    error_code: None = None
    error: None = None


class ConfluentOffsets(Struct):
    """A produce response of Confluent's REST API v2."""

    offsets: list[ConfluentOffset]
    key_schema_id: None = None
    value_schema_id: None = None
