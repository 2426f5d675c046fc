"""Reads a topic's records as the newest version of their subject has them, for tables and sinks."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterator, Mapping
from functools import partial
from typing import Any, NamedTuple, TypeVar

from streamkeep._schema_formats.avro.resolution import reading_branch
from streamkeep.datatypes.declarations import ColumnType
from streamkeep.datatypes.field_changes import NO_CHANGES, FieldChanges
from streamkeep.datatypes.messages import message_json, typed_message
from streamkeep.serializers.registry.avro import AvroFormat
from streamkeep.serializers.registry.avro_resolving import Retired
from streamkeep.serializers.registry.client import NotRegisteredError, Place, RegistryClient, Version
from streamkeep.serializers.registry.formats import DescriptorFormat
from streamkeep.serializers.registry.protobuf_resolving import (
    KeepsSymbol,
    later_changes,
    later_json,
    later_typed,
)

T = TypeVar("T")

ENUM_FORMATS = ("AVRO", "PROTOBUF")

_MAX_SUBJECTS = 20


class Reader(NamedTuple):
    """How to read the data of one schema: as a value, and as a column type and a value of that type."""

    decode: Callable[[bytes], Any]
    typed: Callable[[bytes], tuple[ColumnType, Any]]
    json_type: ColumnType | None = None
    """The type of a JSON Schema, whose data need not be decoded to be shown."""
    changes: Callable[[bytes], FieldChanges] = lambda _payload: NO_CHANGES
    type_name: Callable[[bytes], str] = lambda _payload: ""
    """Returns the name of the type that the data was written as."""


def own_reader(form: Any) -> Reader:
    """Return the reader of an Avro or a Protobuf format."""
    if isinstance(form, AvroFormat):
        return Reader(
            form.decode,
            lambda payload: (form.column_type, form.decode(payload)),
            changes=form.changes,
            type_name=form.type_name,
        )
    return Reader(
        form.decode,
        lambda payload: typed_message(form.decode(payload)),
        type_name=lambda payload: form.descriptor_of(payload).full_name,
    )


class History:
    """Finds the newest version for the schemas of a topic's keys or values, as `part` says.

    `warn` is told once of each schema whose records keep their own form although there is a newer one.
    A `version` counts as the newest, even if it has been deleted; `pinned` has one for each subject.

    An enum's symbol that the newest version lacks stays as it was written in the formats of `keeps_symbols`.
    Otherwise Protobuf's becomes its number, and Avro's the enum's default, of which `warn` is told once.
    """

    def __init__(
        self,
        client: RegistryClient,
        topic: str,
        part: str,
        warn: Callable[[str], None],
        version: int | None = None,
        *,
        keeps_symbols: Container[str] = ENUM_FORMATS,
        pinned: Mapping[str, int] | None = None,
    ) -> None:
        self._pinned = pinned or {}
        self._keeps_symbols = keeps_symbols
        self._replaced_symbols: set[tuple[str, str]] = set()
        self._version = version
        self._versions: dict[str, list[int]] = {}
        self._client = client
        self._topic, self._part = topic, part
        self.usual_subject = f"{topic}-{part}"
        self._warn = warn
        self._warned: set[int] = set()
        self.newest: dict[str, Version] = {}
        """By subject. It is fetched again only for a record of a still newer version."""

    def newer_than(self, schema_id: int) -> Version | None:
        """Return the newest version of the schema's subject, or None if there is no newer one. It blocks."""
        found = [self._newer(each, schema_id) for each in self._places_of(schema_id)[:_MAX_SUBJECTS]]
        if len({each and each.id for each in found}) > 1:
            self.warn(schema_id, f"several subjects have it, and none is {self.usual_subject}")
            return None
        return found[0] if found else None

    def between(self, schema_id: int, newest: Version) -> Iterator[int]:
        """Yield the ids of the versions after a schema's and before `newest`, also if deleted. It blocks."""
        places = {each.subject: each.version for each in self._places_of(schema_id)}
        for number in self._client.version_numbers(newest.subject, deleted=True):
            if places.get(newest.subject, 0) < number < newest.version:
                yield self._client.version(newest.subject, number, deleted=True).id

    def versions(self) -> list[int]:
        """Return the numbers of all versions that the subjects met so far have had. It blocks."""
        for subject in self.newest.keys() - self._versions.keys():
            self._versions[subject] = self._client.version_numbers(subject, deleted=True)
        return sorted({each for numbers in self._versions.values() for each in numbers})

    def _newer(self, place: Place, schema_id: int) -> Version | None:
        if place.subject not in self.newest or self.newest[place.subject].version < place.version:
            version = self._pinned.get(place.subject, self._version)
            try:
                self.newest[place.subject] = (
                    self._client.version(place.subject)
                    if version is None
                    else self._client.version(place.subject, version, deleted=True)
                )
            except NotRegisteredError:  # The subject is deleted.
                return None
        newest = self.newest[place.subject]
        return newest if newest.version > place.version and newest.id != schema_id else None

    def warn(self, schema_id: int, reason: str) -> None:
        if schema_id not in self._warned:
            self._warned.add(schema_id)
            self._warn(
                f"some {self._part}s of topic {self._topic} are read with their own schema, id {schema_id}, "
                f"and lack the newest version's renamed and added fields: {reason}"
            )

    def reader(self, schema_id: int, own: Any, newest: Any) -> Reader:
        """Return the reader for the data of the format `own`. A Protobuf message is decoded to its JSON."""

        def attempt(resolved: Callable[[bytes], T], plain: Callable[[bytes], T]) -> Callable[[bytes], T]:
            def read(payload: bytes) -> T:
                try:
                    return resolved(payload)
                except ValueError as error:
                    value = plain(payload)  # This raises if the data is damaged.
                    self.warn(schema_id, str(error).removeprefix("invalid Avro data: "))
                    return value

            return read

        plain, keeps_symbol = own_reader(own), partial(self._keep_symbol, "PROTOBUF")
        if (resolved := _resolved_reader(own, newest, self._retired, keeps_symbol)) is None:
            return plain
        return resolved._replace(
            decode=attempt(resolved.decode, plain.decode),
            typed=attempt(resolved.typed, plain.typed),
            type_name=plain.type_name,
        )

    def _keep_symbol(self, schema_format: str) -> bool:
        """Return whether a symbol that the newest version lacks is kept."""
        return schema_format in self._keeps_symbols

    def _retired(self, enum: str, symbol: str, default: str) -> str:
        if self._keep_symbol("AVRO"):
            return symbol
        if (enum, symbol) not in self._replaced_symbols:
            self._replaced_symbols.add((enum, symbol))
            self._warn(
                f"the symbol {symbol} in {self._part}s of topic {self._topic} is written as {default}, as "
                f"the newest version of the enum {enum} lacks it; to keep it, register a version that has it"
            )
        return default

    def _places_of(self, schema_id: int) -> list[Place]:
        """Return the schema's last version in each subject that has it, or only in the topic's own."""
        try:
            places = list(
                {each.subject: each for each in self._client.places(schema_id, deleted=True)}.values()
            )
        except NotRegisteredError:
            return []
        usual = [each for each in places if each.subject == self.usual_subject]
        return usual or [each for each in places if each.subject.startswith(f"{self._topic}-")] or places


def _resolved_reader(own: Any, newest: Any, retired: Retired, keeps_symbol: KeepsSymbol) -> Reader | None:
    """Return None if the newest version is about something else, as in a subject with several types.

    `retired` decides on the symbols that Avro's newest version lacks, and `keeps_symbol` on Protobuf's.
    """
    if isinstance(own, AvroFormat) and isinstance(newest, AvroFormat):
        is_related = own.type.kind == "union" or reading_branch(newest.type, own.type)
        return own_reader(own.following(newest, retired)) if is_related else None
    if not (isinstance(own, DescriptorFormat) and isinstance(newest, DescriptorFormat)):
        return None

    def reading(resolve: Callable[[Any, Any], T], keep: Callable[[Any], T]) -> Callable[[bytes], T]:
        def read(payload: bytes) -> T:
            later = newest.message_named((message := own.decode(payload)).DESCRIPTOR.full_name)
            return keep(message) if later is None else resolve(message, later)

        return read

    changes = reading(lambda old, later: later_changes(old.DESCRIPTOR, later), lambda _old: NO_CHANGES)
    return Reader(
        reading(partial(later_json, keeps_symbol=keeps_symbol), message_json),
        reading(partial(later_typed, keeps_symbol=keeps_symbol), typed_message),
        changes=changes,
    )
