"""Validates the options of `produce`, and builds the input reader that they select."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import TYPE_CHECKING

import click

from streamctl.ui.output import note

if TYPE_CHECKING:
    from streamctl.commands.produce.destination import Destination
    from streamctl.formats.rows import Rows, RowsReader
    from streamctl.formats.schema_rows import Encoder
    from streamkeep.producer.options import Compression

LINES, WHOLE = "lines", "whole"
FRAMINGS = (LINES, WHOLE, "length", "keyed-length")
_TYPED = "each line is a record; press Ctrl-D to finish"
_TYPED_JSON = 'each line is a record, as in {"key": "UA", "value": "EWR-IAH"}; press Ctrl-D to finish'
_TYPED_WHOLE = "the whole input is one record; press Ctrl-D to finish"


@dataclass(frozen=True, slots=True)
class ProduceOptions:
    """The options of `streamctl produce`. If `topic` is unset, each input line must name a topic."""

    topic: str | None
    key: bytes | None
    key_separator: bytes | None
    is_json: bool
    framing: str
    crlf: bool | None
    skip_bad: bool
    partition: int | None
    repartition: bool
    headers: tuple[tuple[str, bytes], ...]
    compression: Compression
    keep_partitions: bool = False
    due: datetime | timedelta | None = None
    schema: str | None = None
    schema_version: int | None = None
    message: str | None = None
    key_schema: str | None = None
    key_schema_version: int | None = None
    key_message: str | None = None
    key_encoder: Encoder | None = None
    value_encoder: Encoder | None = None
    no_schema_check: bool = False

    @property
    def typing_hint(self) -> str:
        """The hint to show when the input is a terminal."""
        if self.is_json:
            return _TYPED_JSON
        return _TYPED_WHOLE if self.framing == WHOLE else _TYPED

    def check(self) -> None:
        """Raise UsageError if the options conflict."""
        from streamkeep_common.limits import MAX_HEADERS_PER_RECORD

        if (count := len(self._own_headers)) > MAX_HEADERS_PER_RECORD:
            raise click.UsageError(f"a record has at most {MAX_HEADERS_PER_RECORD} headers, not {count}")
        if self.topic is None and not self.is_json:
            raise click.UsageError("TOPIC is missing; it can be omitted only with --json")
        if self.repartition and not self.is_json:
            raise click.UsageError(
                "--repartition requires --json, because only JSON input has a partition field"
            )
        if self.repartition and self.partition is not None:
            raise click.UsageError("-p and --repartition cannot be used together")
        if self.keep_partitions and (not self.is_json or self.repartition or self.partition is not None):
            raise click.UsageError("--keep-partitions requires --json, without -p or --repartition")
        self._check_form()
        self._check_schemas()
        self._warn_of_malformed_due()

    @property
    def _own_headers(self) -> tuple[tuple[str, bytes], ...]:
        """The headers that the options add to each record. The due time is a stand-in of the right size."""
        from streamkeep_common.queues import DUE_HEADER

        return self.headers if self.due is None else (*self.headers, (DUE_HEADER, bytes(13)))

    def _warn_of_malformed_due(self) -> None:
        from streamkeep.producer.due import due_of

        try:
            due_of(self.headers)
        except ValueError as error:
            note(f"warning: a queue makes dead letters of these records, because {error}")

    def _check_schemas(self) -> None:
        for prefix, subject, version, message in (
            ("", self.schema, self.schema_version, self.message),
            ("key-", self.key_schema, self.key_schema_version, self.key_message),
        ):
            if subject is None and (version or message):
                option = "schema-version" if version else "message"
                raise click.UsageError(f"--{prefix}{option} requires --{prefix}schema")
        has_keys = self.key or self.key_separator or self.is_json or self.framing == "keyed-length"
        if self.key_schema and not has_keys:
            raise click.UsageError("--key-schema needs keys: use -k, -K, --json or --framing keyed-length")

    def _check_form(self) -> None:
        is_framed = self.framing != LINES
        if self.is_json and (is_framed or self.key_separator is not None):
            raise click.UsageError("--json cannot be used with -K or --framing")
        if self.key is not None and self.key_separator is not None:
            raise click.UsageError("-k and -K cannot be used together")
        if is_framed and self.key_separator is not None:
            raise click.UsageError(
                "-K applies only to lines; for framed input with keys, use --framing keyed-length"
            )
        if is_framed and (self.skip_bad or self.crlf):
            option = "--skip-bad-lines" if self.skip_bad else "--crlf"
            raise click.UsageError(f"{option} applies only to lines, not to --framing {self.framing}")
        if self.key_separator is not None and self.key_separator.isalnum():
            text = self.key_separator.decode()
            note(f"-K splits each line at its first '{text}'; to give all records that key, use -k {text}")

    def destination(self, find: Callable[[str], Awaitable[object]]) -> Destination:
        """Return the `Destination` that routes records as the options specify.

        `find` looks up a topic, and raises CommandError if it does not exist.
        """
        from streamctl.commands.produce.destination import Destination

        return Destination(
            find,
            topic=self.topic,
            partition=self.partition,
            key=self.key,
            headers=self.headers,
            keeps_partitions=self.keep_partitions,
        )

    def reader(self) -> RowsReader:
        """Return a reader for the selected input format."""
        from streamctl.formats.framed import FramedRows
        from streamctl.formats.json_input import JsonRows
        from streamctl.formats.lines import LineRows
        from streamctl.formats.rows import WholeRows
        from streamkeep_common.limits import MAX_HEADERS_PER_RECORD
        from streamkeep_common.seams.real.clock import RealClock

        room = self._record_room()
        if self.is_json:
            return JsonRows(
                RealClock().now_ms,
                max_record_bytes=room,
                max_headers=MAX_HEADERS_PER_RECORD - len(self._own_headers),
                skip_bad=self.skip_bad,
                repartition=self.repartition,
                reencoded=[part for part, it in (("key", self.key_schema), ("value", self.schema)) if it],
            )
        if self.framing == WHOLE:
            return WholeRows(max_bytes=room)
        if self.framing != LINES:
            return FramedRows(keyed=self.framing == "keyed-length", max_bytes=room)
        return LineRows(
            separator=self.key_separator,
            max_record_bytes=room,
            skip_bad=self.skip_bad,
            crlf=self.crlf is not False,
        )

    def with_encoding(self, reader: RowsReader) -> RowsReader:
        """Return a reader that encodes the records of `reader` with the chosen schemas, if there are any."""
        from streamctl.formats.schema_rows import SchemaRows

        key, value = self.key_encoder if self.key is None else None, self.value_encoder
        if key is None and value is None:
            return reader
        return SchemaRows(reader, key=key, value=value, max_bytes=self._record_room(), skip_bad=self.skip_bad)

    def schema_check(
        self, registry: Mapping[str, str], destination: Destination, noun: str, timeout_ms: int
    ) -> Callable[[Rows], Awaitable[Rows]] | None:
        """Return the check of the keys and values for which the user has not chosen a schema, if any."""
        if not registry or self.no_schema_check:
            return None
        from streamctl.commands.produce.schema_check import SchemaCheck

        parts = [part for part, it in (("key", self.key_schema), ("value", self.schema)) if it is None]
        return SchemaCheck(
            registry, destination, parts, noun=noun, skip_bad=self.skip_bad, timeout_ms=timeout_ms
        ).checked

    def _record_room(self) -> int:
        """Return the largest size in bytes that an input record may have.

        This is the producer's limit, minus the size of the key and headers given on the command line.
        """
        from streamkeep.producer.arguments import headers_size, max_record_bytes
        from streamkeep.producer.batch import ENTRY_OVERHEAD_BYTES
        from streamkeep.producer.options import ProducerOptions

        options = ProducerOptions(compression=self.compression)
        key_bytes = 0 if self.key is None else ENTRY_OVERHEAD_BYTES + len(self.key)
        largest = max_record_bytes(options.codec, options.buffer_bytes)
        return largest - key_bytes - headers_size(self._own_headers)
