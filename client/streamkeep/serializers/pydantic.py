"""Keys and values that are pydantic models, as JSON. Needs the extra `pydantic`."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from functools import cached_property
from math import isfinite
from typing import Any, Generic, Literal, TypeVar

from pydantic import BaseModel, ValidationError
from pydantic_core import PydanticSerializationError, from_json, to_json

from streamkeep.serializers.pydantic_differences import differences
from streamkeep.serializers.pydantic_round_trips import RoundTrips, is_surely_finite
from streamkeep.serializers.pydantic_sets import with_sorted_sets
from streamkeep.serializers.pydantic_shapes import Shape

B = TypeVar("B", bound=BaseModel)

_DUMP_JSON = BaseModel.model_dump_json


class PydanticSerializer(Generic[B]):
    """Instances of one model as JSON, using the fields' aliases where they have any.

    The serializer can decode everything that it encodes, even where pydantic would reject the model's own
    JSON. That happens with a `serialization_alias`, and with computed fields under `extra="forbid"`.
    `Json[...]` fields are written as strings that contain JSON.

    It refuses a value that would be read back as something else: a masked secret, a subclass with further
    fields, a member of a union that would become another class, or an excluded field that has a value.

    Members follow the order of the model's fields, and sets are sorted, so equal keys produce equal bytes.
    The exception is dicts, which keep their order.
    """

    def __init__(self, model: type[B]) -> None:
        self._model = model
        self.name = model.__name__

    def encode(self, value: B) -> bytes:
        """Encode a model. Raises TypeError for another class, and ValueError for a value that would not be
        read back as it is."""
        try:
            data, has_declared_types = self._dump(value, "error"), True
        except PydanticSerializationError:  # Neither assignments nor defaults are validated.
            data, has_declared_types = self._dump(value, "none"), False
        round_trips = self._round_trips
        if data.find(b"null") < 0:
            is_certain = has_declared_types and round_trips.is_certain(value)
        elif not (is_certain := has_declared_types and round_trips.is_certain_and_finite(value)):
            self._check_numbers(value, data)
            is_certain = has_declared_types and round_trips.is_certain(value)
        if round_trips.has_sets:
            data = with_sorted_sets(value, data, round_trips.fields_with_sets if is_certain else {})
        if not is_certain:
            self._check_read_back(value, data)
        return data

    def _check(self, value: B) -> None:
        """Raise what `encode` would about a value that Streams writes as part of another."""
        if not self._round_trips.is_certain(value):
            self._check_read_back(value, self._write(value))

    def _check_read_back(self, value: B, data: bytes) -> None:
        try:
            read = self.decode(data)
        except ValidationError as error:
            first = error.errors()[0]
            path = ".".join(map(str, (self.name, *first["loc"])))
            raise ValueError(f"{path} could not be read back: {first['msg']}") from None
        for message in differences(value, read, self.name, self._round_trips.classes):
            raise ValueError(message)

    def _write(self, value: B) -> bytes:
        """Return the model's own JSON. Streams' state uses it too, and has its own checks."""
        data = self._dump(value, "warn")
        if data.find(b"null") >= 0:
            self._check_numbers(value, data)
        return data

    def _dump(self, value: B, warnings: Literal["none", "warn", "error"]) -> bytes:
        if not isinstance(value, self._model):
            raise TypeError(f"expected a {self.name}, not {type(value).__name__}")
        has_json = self._shape.has_json
        if type(value).model_dump_json is _DUMP_JSON:  # This is all that it does, and faster.
            serializer = value.__pydantic_serializer__
            return serializer.to_json(value, by_alias=True, round_trip=has_json, warnings=warnings)
        return value.model_dump_json(by_alias=True, round_trip=has_json).encode()

    def _check_numbers(self, value: B, data: bytes) -> None:
        """Raise ValueError if a NaN or an infinity has been written as null."""
        fields = value.model_dump(by_alias=True, round_trip=self._shape.has_json)
        if not is_surely_finite(fields) and (lost := _lost_number(fields, json.loads(data))) is not None:
            raise ValueError(
                f"JSON cannot represent {lost}, so it would be read as None; to keep such values, set "
                "ser_json_inf_nan='strings' in the model's config"
            )

    def decode(self, data: bytes) -> B:
        """Decode and validate a model. Raises ValueError (pydantic.ValidationError) with the invalid
        fields."""
        shape = self._shape
        if shape.is_read_as_written:
            return self._model.model_validate_json(data)
        try:
            text = to_json(shape.as_read(from_json(data)))
        except (ValueError, RecursionError):
            return self._model.model_validate_json(data)  # raises pydantic's own error
        return self._model.model_validate_json(text)

    # These are built on first use, because the model may refer to models that are defined after it.

    @cached_property
    def _shape(self) -> Shape:
        """How the JSON that the model writes differs from the JSON that it accepts."""
        self._model.model_rebuild()
        return Shape(self._model)

    @cached_property
    def _round_trips(self) -> RoundTrips:
        self._model.model_rebuild()
        return RoundTrips(self._model)


def _lost_number(value: Any, written: Any) -> float | None:
    """Return a NaN or an infinity in `value` that became null in `written`, the JSON form of `value`. Returns
    None if no number was lost in this way.
    """
    if isinstance(value, float):
        return value if written is None and not isfinite(value) else None
    pairs: Iterable[tuple[Any, Any]] = ()
    if isinstance(value, Mapping) and isinstance(written, dict):
        pairs = zip(value.values(), written.values(), strict=False)
    elif isinstance(value, list | tuple | set | frozenset) and isinstance(written, list):
        pairs = zip(value, written, strict=False)
    found = (_lost_number(*pair) for pair in pairs)
    return next((number for number in found if number is not None), None)
