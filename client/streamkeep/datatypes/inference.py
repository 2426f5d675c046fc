"""Chooses a column's type from a sample of its values, and from what schemas and writers say of it. No I/O.

A type that a schema or a writer gives is used if the sampled values fit it. They may not, because a transform
or another program can have written them, and then the type is inferred.
"""

from __future__ import annotations

import re
import sys
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from copy import copy, deepcopy
from datetime import timedelta
from decimal import Decimal
from itertools import chain, filterfalse
from operator import itemgetter
from types import NoneType
from typing import Any
from uuid import UUID

from streamkeep.datatypes.columns import NON_FINITE, common_type, kind_of
from streamkeep.datatypes.declarations import (
    ANY,
    JSON,
    JSON_STRING,
    MAX_DECIMAL_DIGITS,
    MAX_DEPTH,
    NULL,
    TEXT,
    ColumnType,
    decimal_type,
    list_type,
    map_type,
    struct_type,
)
from streamkeep.datatypes.ticks import USUAL_TIMES, interval_of, moment_of

MAX_MEMBERS = 1_000
"""The most fields of one object that are inferred. Without a limit, objects whose field names are data, such
as user ids, would produce a huge number of columns.
"""
_MAX_STRUCT_MEMBERS = 200
"""A nested object with more different field names than this is inferred as text."""
_LONGEST_SPECIAL_TEXT = 1_000
_MAX_ODD_TEXTS = 32
"""After this many different plain strings, a field is taken for text without looking at its other strings."""

_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_NUMBER = re.compile(r"\s*[-+]?(\d+(\.\d*)?|\.\d+)([eE][-+]?\d{1,4})?\s*", re.ASCII)
_OTHER_NUMBER = re.compile(
    r"[-+]?([$€£¥] ?)?-?(\d{1,3}([,.' \xa0\u202f]\d{3})+|\d+)([,.]\d+)?([ \xa0]?[$€£¥%])?", re.ASCII
)
"""Matches a number with thousands marks, a decimal comma, a currency sign or a percent sign."""
_MONTH = r"(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*\.?"
_OTHER_TIME = re.compile(
    r"(\d{4}[-/.]\d\d?[-/.]\d\d?|\d\d?[-/.]\d\d?[-/.]\d{4}|\d\d?[-/]\d\d?[-/]\d\d|\d\d\.\d\d\.\d\d"
    rf"|([a-z]{{3,9}},? )?(\d\d?[- /]{_MONTH}[- /]|{_MONTH} \d\d?,? )\d{{2,4}})([T ,:]+\d\d?:\d\d.{{0,50}})?"
    r"|\d\d?:\d\d(:\d\d([.,]\d+)?)? ?([AP]M|Z|[-+][\d:]+)?",
    re.ASCII | re.IGNORECASE,
)
_USUAL_TEXTS = {
    "uuid": _UUID,
    **{kind: re.compile(pattern, re.ASCII) for kind, pattern in USUAL_TIMES.items()},
}
"""A text that matches one of these tells nothing but its kind."""
_TO_ONES = str.maketrans("23456789", "11111111")
_PLACEHOLDERS = frozenset({"", "-", "na", "n/a", "#n/a", "nan", "null", "none", "\\n"})
_SIMPLE_KINDS = {bool: "boolean", float: "double", bytes: "bytes", UUID: "uuid", timedelta: "duration"}

_NUMBERS = {"integer", "long", "double", "decimal"}
_QUOTED = {"quoted integer", "quoted number"}
_DATES = {"date", "infinite time"}
_LOCAL = _DATES | {"local_timestamp"}
_TIMES = _LOCAL | {"timestamp", "time"}
_LOOKALIKES = {"other time", "other number"}
_STRINGS = _TIMES | _QUOTED | _LOOKALIKES | {"text", "uuid", "duration", "non-finite", "placeholder"}
_HOLDS = {
    "text": _STRINGS,
    "binary": _STRINGS | {"bytes"},
    "integer": {"integer", "long"},
    "double": {"integer", "double", "non-finite"},
    "float": {"integer", "double", "non-finite"},
    "decimal": _NUMBERS | _QUOTED,
    "boolean": {"boolean"},
    "uuid": {"uuid", "bytes"},
    "duration": {"duration"},
    "interval": {"duration"},
    "date": _DATES,
    "time": {"time"},
    "local_timestamp": _LOCAL,
    "timestamp": _LOCAL | {"timestamp"},
    "list": {"list"},
    "struct": {"object"},
    "map": {"object"},
}
"""The kinds of values that each kind of column holds."""
_FAMILIES = {
    **dict.fromkeys(_NUMBERS, "numbers"),
    **dict.fromkeys(_HOLDS["timestamp"], "times"),
    **{"time": "times of day", "uuid": "UUIDs", "boolean": "booleans", "bytes": "bytes"},
    **{"list": "lists", "object": "objects", "too deep": "nested values"},
}
"""The kinds of values that can share a column type. All others are "strings"."""
_JSON_KINDS = {str: _STRINGS, int: _NUMBERS, bool: {"boolean"}, list: {"list"}, dict: {"object"}}
"""The kinds of the values of each JSON type. `int` stands for all numbers."""


class Shape:
    """What is known of the values of one field, or of one part of a nested field.

    With `is_basic`, only numbers and booleans are inferred, and everything else is text.
    """

    def __init__(self, *, is_basic: bool = False, depth: int = 0) -> None:
        self.members: dict[str, Shape] = {}
        """The shape of each field of the values that are objects."""
        self._is_basic, self._depth = is_basic, depth
        self._kinds: set[str] = set()
        self._counts: Counter[type] = Counter()
        self._plain_texts: set[str] = set()
        self._items: Shape | None = None
        self._expected: ColumnType | None = None
        self._scale = self._places = self._whole_digits = 0
        self._needs_nanoseconds = self._exceeds_nanoseconds = self._lacks_seconds = False

    @classmethod
    def of_all(cls, shapes: Iterable[Shape]) -> Shape:
        """Return the shape of the values of all these shapes, which must have no nested ones."""
        whole = cls()
        for each in shapes:
            whole._kinds |= each._kinds
            whole._scale = max(whole._scale, each._scale)
            whole._whole_digits = max(whole._whole_digits, each._whole_digits)
            whole._needs_nanoseconds |= each._needs_nanoseconds
            whole._exceeds_nanoseconds |= each._exceeds_nanoseconds
        return whole

    @property
    def is_known(self) -> bool:
        """Whether a schema or a writer has given the type."""
        return self._expected not in (None, ANY)

    @property
    def expected(self) -> ColumnType | None:
        """The type that a schema or a writer has given, which is ANY for a union."""
        return self._expected

    def expect(self, column_type: ColumnType) -> None:
        """Note the type that a schema or a writer gives. Call it before adding the values."""
        self._expected = column_type if self._expected is None else _merged(self._expected, column_type)
        if column_type.kind in ("list", "map"):
            self.item_shape().expect(column_type.children[-1])
        for name, each in column_type.members.items():
            if member := self.member(name):
                member.expect(each)

    def add(self, values: Iterable[Any]) -> None:
        """Add sampled values."""
        for python_type, alike in _by_type(list(values)).items():
            self._counts[int if python_type is Decimal else python_type] += len(alike)
            if python_type in _SIMPLE_KINDS:
                self._kinds.add(_SIMPLE_KINDS[python_type])
            elif python_type is int:
                self._add_numbers((min(alike), max(alike), 0))
            elif python_type is Decimal:
                self._add_numbers(_representatives(alike))
            elif python_type is str:
                self._add_texts(alike)
            elif python_type in (dict, list):
                self._add_nested(alike)
            else:
                self._kinds.update(self._time_kind(each) or "text" for each in alike)

    def member(self, name: str) -> Shape | None:
        """Return the shape of a field, which is added if it is new. Returns None if there are too many."""
        if name not in self.members and len(self.members) < MAX_MEMBERS:
            self.members[name] = Shape(is_basic=self._is_basic, depth=self._depth + 1)
        return self.members.get(name)

    def add_objects(self, objects: list[dict[str, Any]], published: Iterable[ColumnType]) -> None:
        """Add records' values, and the types that their headers publish for the fields that they have."""
        if not self.members.keys() >= set().union(*objects):
            for name in dict.fromkeys(chain.from_iterable(objects)):
                self.member(name)
        for name, column_type in chain.from_iterable(each.members.items() for each in published):
            if name in self.members:
                self.members[name].expect(column_type)
        self.add(objects)

    def column_type(self) -> ColumnType:
        """Return the type for these values. It is NULL if nothing is known of them."""
        return self._exact_type() or TEXT

    def usual_type(self, preferred: ColumnType) -> ColumnType:
        """Return the type that is inferred from the JSON values without the odd ones. Times have
        microseconds, and the parts of a list or a struct are left open.

        The usual values are those that are like the type `preferred`, or else the most frequent.
        """
        usual = copy(self)
        usual._needs_nanoseconds = False
        if self.is_mixture:
            liked = _HOLDS.get(preferred.kind.removesuffix("_ns"), set()) & self._kinds - {"non-finite"}
            json_type = max(self._counts, key=lambda it: (bool(liked & _JSON_KINDS[it]), self._counts[it]))
            usual._kinds = self._kinds & _JSON_KINDS[json_type]
        if "too deep" in self._kinds:
            return JSON
        if usual._kinds in ({"list"}, {"object"}):
            return list_type(ANY) if "list" in usual._kinds else ColumnType("struct")
        return usual._inferred() or TEXT

    @property
    def is_mixture(self) -> bool:
        """Whether the values have several JSON types. Numbers may have "NaN" and infinities among them."""
        return len(self._counts) > 1 and not self._kinds <= _NUMBERS | {"non-finite"}

    @property
    def has_large_integers(self) -> bool:
        """Whether a double may not hold every integer among the values."""
        return "long" in self._kinds or ("quoted integer" in self._kinds and self._whole_digits > 15)

    @property
    def exceeds_doubles(self) -> bool:
        """Whether some number has more digits than a double holds."""
        return not self._kinds.isdisjoint(("long", "decimal"))

    def surely_fits(self, column_type: ColumnType) -> bool:
        """Return whether it is known without converting them that all the JSON values fit a type, if times
        may be cut to microseconds.
        """
        if column_type == TEXT:
            return self._counts.keys() <= {str}
        kind = column_type.kind
        if not self._kinds or not self._kinds <= _HOLDS.get(kind, set()):
            return not self._kinds
        if column_type.size:
            precision, scale = column_type.size
            return self._places <= scale and self._whole_digits <= precision - scale
        return kind in USUAL_TIMES or (kind in ("integer", "double", "boolean") and str not in self._counts)

    def with_hint(self, hint: ColumnType | None) -> Shape:
        """Return a shape that expects the hinted type, if no other is known and the values fit it."""
        if hint is None or self.is_known:
            return self
        hinted = deepcopy(self)
        hinted.expect(hint)
        return hinted if hinted._fitted(hint) else self

    def text_holds(self) -> tuple[str, ColumnType | None] | None:
        """For a text column whose values all look like "integers", "numbers", "times" or "durations", return
        that word and the type that would read them, if there is one. Placeholders such as "n/a" do not count.
        """
        kinds = self._kinds - {"placeholder"}
        if kinds and kinds <= _NUMBERS | _QUOTED | {"non-finite"}:
            digits = self._whole_digits + self._scale
            is_whole = kinds <= {"integer", "long", "quoted integer"}
            if is_whole and digits < len(str(2**63)):
                return "integers", ColumnType("integer")
            is_exact = digits <= MAX_DECIMAL_DIGITS and "non-finite" not in kinds
            fitting = self._widest_decimal() if is_exact else ColumnType("double")
            return "integers" if is_whole else "numbers", fitting
        if "other number" in kinds and kinds <= _NUMBERS | _QUOTED | {"other number"}:
            return "numbers", None
        if kinds - {"infinite time"} and kinds <= _TIMES | {"other time"}:
            return "times", self._time_type(kinds)
        if kinds & _TIMES and kinds <= _TIMES | _NUMBERS:  # Some times are counts since 1970.
            return "times", None
        return ("durations", ColumnType("interval")) if kinds == {"duration"} else None

    def text_parts(self, column_type: ColumnType, name: str) -> Iterator[tuple[str, Shape]]:
        """Yield the name and the shape of each part of a column that is read as text. Items have the name of
        their list. Objects that are read as JSON text are searched too, because SQL can extract from them.
        """
        if column_type == TEXT:
            yield name, self
        for member, shape in self.members.items():
            yield from shape.text_parts(column_type.members.get(member, TEXT), member)
        if self._items:
            yield from self._items.text_parts(
                column_type.children[-1] if column_type.children else TEXT, name
            )

    def added_by(self, column_type: ColumnType) -> str:
        """Return what an inferred type adds to some of the times in these values, or ""."""
        kind = "" if self.is_known else column_type.kind.removesuffix("_ns")
        if kind == "time" and self._lacks_seconds:  # 03:45 may be minutes and seconds.
            return "seconds"
        if kind == "timestamp" and self._kinds & {"local_timestamp", "date"}:
            return "the time zone UTC"
        if kind == "local_timestamp" and "date" in self._kinds:
            return "a time of day"
        if self._items and column_type.kind in ("list", "map"):
            return self._items.added_by(column_type.children[-1])
        parts = (self.members[name].added_by(each) for name, each in column_type.members.items())
        return next(filter(None, parts), "")

    @property
    def is_text_in_json(self) -> bool:
        """Whether some values are neither numbers nor booleans, so that the basic type is text."""
        return not self._kinds <= _NUMBERS | {"boolean", "non-finite"}

    @property
    def has_placeholders(self) -> bool:
        return "placeholder" in self._kinds

    @property
    def has_too_many_members(self) -> bool:
        return len(self.members) > self._max_members()

    def are_member_names(self, names: Collection[str]) -> bool:
        """Return whether SQL, which ignores case, can address a struct's members by these names."""
        is_unique = len({*map(str.lower, names)}) == len(names)
        return 0 < len(names) <= self._max_members() and "" not in names and is_unique

    def _max_members(self) -> int:
        return MAX_MEMBERS if self.is_known else _MAX_STRUCT_MEMBERS

    # --- odd values ---

    def may_have_oddities(self) -> bool:
        """Return whether some part may be text only because of a few of its values."""
        if self._expected == JSON:  # Only a part is compared with text by mistake, as in attrs['plan'].
            is_free_form = self._expected is not JSON_STRING
            return is_free_form and self._depth > 1 and not self._kinds.isdisjoint(_STRINGS)
        families = set(map(self._family, self._kinds))
        if self._is_basic:
            return len(families) > 1 and not families.isdisjoint(("numbers", "booleans"))
        if len(families) > 1 and self.column_type() == TEXT:
            return True
        if "too deep" in self._kinds or (self.members and not self.are_member_names(self.members)):
            return True
        return any(each.may_have_oddities() for each in (*self.members.values(), self._items) if each)

    def family_of(self, value: Any) -> str:
        """Return a name, such as "numbers", for the values that can share a column type with this one."""
        if isinstance(value, dict | list):
            return self._family("list" if isinstance(value, list) else "object")
        alone = Shape()
        alone.add([value])
        return self._family(min(alone._kinds))

    def _family(self, kind: str) -> str:
        expected = (self._expected or ANY).kind
        if kind in _HOLDS.get(expected.removesuffix("_ns"), ()):
            return "strings" if expected == "text" else f"values of the type {expected}"
        return (
            "numbers" if kind == "non-finite" and self._kinds & _NUMBERS else _FAMILIES.get(kind, "strings")
        )

    # --- sampling ---

    def _add_numbers(self, numbers: Iterable[Any]) -> None:
        for number in numbers:
            self._kinds.add("decimal" if (kind := kind_of(number)) == "text" else kind)
            self._measure(Decimal(number))

    def _measure(self, number: Decimal) -> None:
        _, digits, exponent = number.as_tuple()
        self._scale = max(self._scale, scale := -int(exponent))
        if scale > self._places and number:
            self._places = max(self._places, scale - len(digits) + len(bytes(digits).rstrip(b"\0")))
        self._whole_digits = max(self._whole_digits, number.adjusted() + 1 if number else 0)

    def _add_texts(self, texts: list[str]) -> None:
        for kind, form in _USUAL_TEXTS.items():
            if texts and not self._is_surely_text() and form.fullmatch(texts[0]):
                self._kinds.add(kind)
                texts = list(filterfalse(form.fullmatch, texts))
        for text in texts if self._is_surely_text() else set(texts):
            if self._is_surely_text():
                return
            if text not in self._plain_texts:
                self._kinds.add(
                    kind := self._text_kind(text) if len(text) <= _LONGEST_SPECIAL_TEXT else "text"
                )
                if kind == "text":
                    self._plain_texts.add(text[: _LONGEST_SPECIAL_TEXT + 1])

    def _is_surely_text(self) -> bool:
        return len(self._plain_texts) >= (1 if self._is_basic else _MAX_ODD_TEXTS)

    def _text_kind(self, text: str) -> str:
        if _NUMBER.fullmatch(text):
            self._measure(Decimal(text))
            return "quoted integer" if text.lstrip("-").isdigit() else "quoted number"
        if text in NON_FINITE or text in ("infinity", "-infinity"):
            return "non-finite" if text in NON_FINITE else "infinite time"
        if kind := self._time_kind(text):
            self._lacks_seconds |= kind == "time" and text.count(":") == 1
            return kind
        if (is_time := _OTHER_TIME.fullmatch(text)) or _OTHER_NUMBER.fullmatch(text):
            return "other time" if is_time else "other number"
        if text.strip().lower() in _PLACEHOLDERS:
            return "placeholder"
        return "uuid" if _UUID.fullmatch(text) else "duration" if interval_of(text) else "text"

    def _time_kind(self, value: object) -> str | None:
        if (moment := moment_of(value)) is None:
            return None
        self._needs_nanoseconds |= moment.nanoseconds % 1_000 != 0
        self._exceeds_nanoseconds |= abs(moment.nanoseconds) >= 2**63
        return moment.kind

    def _add_nested(self, values: list[Any]) -> None:
        is_list = isinstance(values[0], list)
        if self._depth > (0 if self._is_basic else MAX_DEPTH):
            self._kinds.add("too deep")
            return
        self._kinds.add("list" if is_list else "object")
        if is_list or (self._expected and self._expected.kind == "map"):
            self.item_shape().add(chain.from_iterable(values if is_list else map(dict.values, values)))
            return
        for name, items in _by_member(values).items():
            if member := self.member(name):
                member.add(items)

    def item_shape(self) -> Shape:
        self._items = self._items or Shape(is_basic=self._is_basic, depth=self._depth + 1)
        return self._items

    # --- choosing ---

    def _exact_type(self) -> ColumnType | None:
        """Return the type of the values, or None for a mixture that only their JSON text can represent."""
        if self._expected == JSON:
            return JSON
        return (self._expected and self._fitted(self._expected)) or self._inferred()

    def _fitted(self, expected: ColumnType) -> ColumnType | None:
        """Return the type that was given, completed from the values, or None if they do not fit it."""
        kind = expected.kind.removesuffix("_ns")
        if kind not in _HOLDS or not self._kinds <= _HOLDS[kind]:
            return None
        if expected.children or kind == "struct":  # A message or a record may have no fields.
            return self._nested_type(expected)
        if kind == "decimal":
            precision, scale = expected.size or (0, 0)
            if expected.size and self._scale <= scale and self._whole_digits <= precision - scale:
                return expected
            return self._widest_decimal() if self._whole_digits + self._scale <= MAX_DECIMAL_DIGITS else None
        if kind in _TIMES and (self._needs_nanoseconds or self._exceeds_nanoseconds):
            return self._precise(kind)
        return expected

    def _inferred(self) -> ColumnType | None:
        kinds = self._kinds
        if not kinds:
            return NULL
        if kinds & _NUMBERS and kinds <= _NUMBERS | {"non-finite"}:
            # Numbers never become text. If the widest decimal is too narrow, reading them fails.
            common = common_type({"double" if each == "non-finite" else each for each in kinds})
            return self._widest_decimal() if common == "text" else ColumnType(common)
        if kinds == {"boolean"}:
            return ColumnType("boolean")
        if self._is_basic:
            return TEXT
        if kinds in ({"list"}, {"object"}):
            return self._nested_type(ColumnType("list" if "list" in kinds else "struct"))
        return self._scalar_type()

    def _scalar_type(self) -> ColumnType | None:
        if self._kinds in ({"uuid"}, {"bytes"}):
            return ColumnType("uuid" if "uuid" in self._kinds else "binary")
        is_time = self._kinds != {"infinite time"}
        return (is_time and self._time_type(self._kinds)) or (TEXT if self._kinds <= _STRINGS else None)

    def _nested_type(self, outer: ColumnType) -> ColumnType | None:
        if outer.kind == "struct":
            if not self.are_member_names(self.members):
                return None
            members = {name: exact for name, each in self.members.items() if (exact := each._part_type())}
            return struct_type(members) if len(members) == len(self.members) else None
        if (item := self.item_shape()._part_type()) is None:
            return None
        key = outer.children[0] if outer.kind == "map" else None
        if key is None:
            return list_type(item)
        return map_type(TEXT if key == ANY or (key.kind == "decimal" and not key.size) else key, item)

    def _part_type(self) -> ColumnType | None:
        """Return the type of a member or item. A mixture is JSON where a schema gives the rest a type, and
        so is an object that has always been empty.
        """
        is_empty = self._kinds == {"object"} and not self.members
        return self._exact_type() or (JSON if self._expected or is_empty else None)

    def _time_type(self, kinds: set[str]) -> ColumnType | None:
        for kind in ("date", "time", "local_timestamp", "timestamp"):
            if kinds <= _HOLDS[kind]:
                return self._precise(kind)
        return None

    def _precise(self, kind: str) -> ColumnType | None:
        if not self._needs_nanoseconds:
            return ColumnType(kind)
        return None if self._exceeds_nanoseconds else ColumnType(f"{kind}_ns")

    def _widest_decimal(self) -> ColumnType:
        return decimal_type(MAX_DECIMAL_DIGITS, min(self._scale, MAX_DECIMAL_DIGITS))


def type_of(value: Any, *, is_basic: bool = False) -> ColumnType:
    """Return the type that is inferred from one value."""
    shape = Shape(is_basic=is_basic, depth=1)
    shape.add([value])
    return shape.column_type()


def is_typed_text(text: str) -> bool:
    """Return whether a string is how JSON holds a time, a duration, a UUID or a decimal."""
    return bool(moment_of(text) or _UUID.fullmatch(text) or _NUMBER.fullmatch(text) or interval_of(text))


def is_evident(column_type: ColumnType, values: Iterable[Any]) -> bool:
    """Return whether inference finds this type in any sample of these JSON values that is not all null."""
    if column_type.kind in ("integer", "boolean", "uuid", "date", "time", "timestamp", "local_timestamp"):
        return True
    if column_type.kind == "double":
        return str not in set(map(type, values))
    if column_type != TEXT:
        return False
    return not any(moment_of(each) or _UUID.fullmatch(each) for each in set(values) if each)


def _by_type(values: list[Any]) -> dict[type, list[Any]]:
    """Group the values that are not null by their type, in the order in which the types first appear."""
    types = dict.fromkeys(map(type, values))
    return {
        each: values if len(types) == 1 else [value for value in values if type(value) is each]
        for each in types
        if each is not NoneType
    }


def _by_member(objects: list[dict[str, Any]]) -> dict[str, list[Any]]:
    """Return the values of each member, in the order in which the members first appear."""
    names = set().union(*objects)
    if sum(map(len, objects)) == len(names) * len(objects):
        return {name: list(map(itemgetter(name), objects)) for name in objects[0]}
    # Searching every object for every name would be quadratic where the names are data.
    members = defaultdict(list)
    for name, value in chain.from_iterable(map(dict.items, objects)):
        members[name].append(value)
    return members


def _representatives(numbers: Sequence[Decimal]) -> Iterable[Decimal]:
    """Return fewer numbers that have the same kinds and sizes.

    A double holds every short number, whose size depends only on where it has its zeros and its point.
    """
    text = " ".join(map(str, numbers))
    forms = set(text.translate(_TO_ONES).split())
    is_short = "E" not in text.upper() and max(map(len, forms)) <= sys.float_info.dig
    return map(Decimal, forms) if is_short else numbers


def _merged(first: ColumnType, second: ColumnType) -> ColumnType:
    """Return a type for the values of two versions of a schema. Each part has its own shape."""
    kinds = {first.kind, second.kind}
    if first == second or kinds in ({"struct"}, {"list"}):
        return first
    if kinds == {"map"}:
        return first if first.children[0] == second.children[0] else map_type(TEXT, ANY)
    if first.size and second.size:
        scale = max(first.size[1], second.size[1])
        return decimal_type(max(size[0] - size[1] for size in (first.size, second.size)) + scale, scale)
    if kinds == {"duration", "interval"}:  # Streams publishes an interval only for a value that has months.
        return ColumnType("interval")
    if kinds <= {"decimal", "integer"}:
        return ColumnType("decimal")
    return ColumnType("double") if kinds <= {"double", "float", "integer"} else ANY
