"""`JSON` refuses the keys that it would read back as strings."""

import json
from collections import Counter
from enum import IntEnum, StrEnum

import pytest

from streamkeep.serializers import JSON


class Rating(IntEnum):
    POOR = 1


class Code(StrEnum):
    MISSING = "404"


@pytest.mark.parametrize("key", [0, 404, -1, 1.5, 1e100, True, False, None, Rating.POOR])
def test_a_key_that_is_no_string_is_refused(key):
    with pytest.raises(TypeError, match="would be read as a string"):
        JSON.encode({key: 1})
    with pytest.raises(TypeError, match="would be read as a string"):
        JSON.encode({"a": ({"1": 1}, Counter([key]))})


def test_keys_of_several_types_are_refused():
    with pytest.raises(TypeError):
        JSON.encode({"a": 1, 2: 3})


@pytest.mark.parametrize("value", [{"404": {"null": ["1"]}}, {Code.MISSING: 1}, {"a": '{"1":2}'}, "1", [{}]])
def test_strings_that_look_like_numbers_are_written(value):
    assert JSON.encode(value) == json.dumps(value, separators=(",", ":")).encode()
