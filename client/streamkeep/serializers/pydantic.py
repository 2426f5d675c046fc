"""Keys and values that are pydantic models, as JSON. Needs the extra `pydantic`."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from math import isfinite
from typing import Any, Generic, TypeVar

from pydantic import BaseModel

from streamkeep.serializers.pydantic_shapes import Shape

B = TypeVar("B", bound=BaseModel)


class PydanticSerializer(Generic[B]):
    """Instances of one model as JSON, using the fields' aliases where they have any.

    The serializer can decode everything that it encodes, even where pydantic would reject the model's own
    JSON. That happens with a `serialization_alias`, and with computed fields under `extra="forbid"`.
    `Json[...]` fields are written as strings that contain JSON.

    Members follow the order of the model's fields, so equal keys produce equal bytes. The exceptions are
    dicts and sets, which are written in iteration order.
    """

    def __init__(self, model: type[B]) -> None:
        self._model = model
        self._shape: Shape | None = None
        self.name = model.__name__

    def encode(self, value: B) -> bytes:
        """Encode a model. Raises TypeError for another class, and ValueError for a value that JSON cannot
        represent."""
        if not isinstance(value, self._model):
            raise TypeError(f"expected a {self.name}, not {type(value).__name__}")
        has_json = self._of_model().has_json
        text = value.model_dump_json(by_alias=True, round_trip=has_json)
        if "null" in text:
            lost = _lost_number(value.model_dump(by_alias=True, round_trip=has_json), json.loads(text))
            if lost is not None:
                raise ValueError(
                    f"JSON cannot represent {lost}, so it would be read as None; to keep such values, set "
                    "ser_json_inf_nan='strings' in the model's config"
                )
        return text.encode()

    def decode(self, data: bytes) -> B:
        """Decode and validate a model. Raises ValueError (pydantic.ValidationError) with the invalid
        fields."""
        shape = self._of_model()
        if shape.is_read_as_written:
            return self._model.model_validate_json(data)
        try:
            text = json.dumps(shape.as_read(json.loads(data.decode())))
        except (ValueError, RecursionError):
            return self._model.model_validate_json(data)  # raises pydantic's own error
        return self._model.model_validate_json(text)

    def _of_model(self) -> Shape:
        """Return a cached description of how the JSON that the model writes differs from the JSON that it
        accepts.
        """
        # Built on first use, because the model may refer to models that are defined after it.
        if self._shape is None:
            self._model.model_rebuild()
            self._shape = Shape(self._model)
        return self._shape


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
