"""The fields of a history: their kinds, their values, and the changes that are proposed for them. No I/O.

A field keeps its `serial` for as long as it means the same: through renames, moves and wider types.
"""

import copy
import itertools
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal

_WORDS = """amount price discount tax fee weight score stock total tip paid_at sent_at due born took label
    city note status grade rating volume margin bonus refund_due seen_at region stage depth width"""
NAMES = _WORDS.split()
START = datetime(2024, 3, 25, tzinfo=UTC)
WIDER = {
    "int": ("long", "long", "double"),
    "long": ("double", "int"),
    "float": ("double",),
    "decimal": ("wide_decimal", "fine_decimal"),
    "millis": ("micros",),
    "micros": ("millis",),
}
"""Kinds in which the values of another keep their meaning. Not all of them hold every such value."""


@dataclass
class Field:
    serial: int
    name: str
    kind: str
    number: int
    """Its Protobuf number."""
    is_optional: bool = False
    is_fixed: bool = False
    """Whether it may only be renamed, because the folder's path uses it."""
    aliases: list = field(default_factory=list)
    members: list = field(default_factory=list)


@dataclass
class Version:
    fields: list
    record_types: list
    retired: list = field(default_factory=list)
    """The fields that were dropped."""
    reserves_numbers: bool = True
    is_open: bool = False
    """Whether its JSON Schema allows other properties."""

    def levels(self):
        return [self.fields, *(each.members for each in self.fields if each.members)]

    def leaves(self):
        """Yield each field that has no members, after the record that contains it, if any."""
        for each in self.fields:
            yield from [(each, member) for member in each.members] or [(each,)]


def draw_value(rng, kind):
    """Numbers have various lengths, so that their order as text is another."""
    whole = rng.choice((9, 25, 100, 1_500, 70_000)) + rng.randrange(9)
    instant = START + timedelta(milliseconds=rng.randrange(3 * 86_400_000))
    return {
        "int": whole * rng.choice((1, 1, -1)),
        "long": whole * rng.choice((1, 1, 2**24)),
        "float": whole + rng.randrange(4) / 4,
        "double": whole + rng.randrange(1024) / 1024,
        "decimal": Decimal(whole * 100 + rng.randrange(100)).scaleb(-2),
        "wide_decimal": Decimal(whole * 10**12 + rng.randrange(100)).scaleb(-2),
        "fine_decimal": Decimal(whole * 10_000 + rng.randrange(10_000)).scaleb(-4),
        "text": rng.choice(("ada", "bo", "cyril", "dee")) + str(whole),
        "boolean": rng.random() < 0.5,
        "date": date(2024, 1, 1) + timedelta(days=whole % 900),
        "millis": instant,
        "micros": instant + timedelta(microseconds=rng.randrange(1000)),
        "duration": timedelta(hours=rng.choice((9, 10, 48, 300)), milliseconds=whole),
    }[kind]


class Designer:
    """Draws a history's first version, and proposes its successors, whether or not they are sound."""

    def __init__(self, rng, kinds, time_kind):
        self._rng = rng
        self._kinds = kinds
        self._time_kind = time_kind
        self._serials = itertools.count(2)  # Protobuf's number 1 is the id.
        self._names = itertools.chain(rng.sample(NAMES, len(NAMES)), map("extra{}".format, itertools.count()))

    def first(self, *, has_nesting):
        time = self._new(self._time_kind, is_fixed=True, is_optional=False)
        fields = [self._new() for _ in range(self._rng.randint(2, 4))]
        if has_nesting and self._rng.random() < 0.5:
            fields.append(self._new("record", is_optional=False, members=[self._new(), self._new()]))
        is_time_nested = fields[-1].members and self._rng.random() < 0.4
        (fields[-1].members if is_time_nested else fields).append(time)
        return Version(fields, ["Payment"])

    def propose(self, version, change):
        """Return the version after a change, and its description; or None if the change has no subject."""
        version = copy.deepcopy(version)
        level = self._rng.choice([version.fields, *version.levels()])
        description = getattr(self, f"_{change}")(version, level)
        return description and (version, f"{change} {description}")

    def _new(self, kind=None, **others):
        serial = next(self._serials)
        chosen = {"name": next(self._names), "number": serial, "is_optional": self._rng.random() < 0.5}
        return Field(serial=serial, kind=kind or self._rng.choice(self._kinds), **chosen | others)

    def _pick(self, level, test=lambda each: True):
        free = [each for each in level if not each.is_fixed and not each.members and test(each)]
        return self._rng.choice(free) if free else None

    def _add(self, version, level, kind=None, **others):
        level.insert(self._rng.randint(0, len(level)), new := self._new(kind, **others))
        return f"{new.name} {new.kind} = {new.number}"

    def _add_record(self, version, level):
        return self._add(
            version, version.fields, "record", is_optional=True, members=[self._new(), self._new()]
        )

    def _add_type(self, version, level):
        if "Refund" not in version.record_types:
            version.record_types.insert(self._rng.randint(0, 1), "Refund")
            return "Refund"
        return None

    def _drop(self, version, level):
        if len(level) > 1 and (old := self._pick(level)):
            level.remove(old)
            version.retired.append(old)
            version.is_open = True
            return old.name
        return None

    def _rename(self, version, level):
        renamed = [each for each in level if each.aliases]
        old = self._rng.choice(renamed if renamed and self._rng.random() < 0.4 else level)
        # Many keep only the last name as an alias, which is all that the registry asks for.
        old.aliases = [*(old.aliases if self._rng.random() < 0.6 else ()), old.name]
        old.name = next(self._names)
        return f"{old.aliases} to {old.name}"

    def _forget_aliases(self, version, level):
        if renamed := [each for each in level if each.aliases]:
            renamed[0].aliases = []
            return renamed[0].name
        return None

    def _widen(self, version, level):
        if old := self._pick(level, lambda each: set(WIDER.get(each.kind, ())) & set(self._kinds)):
            before, old.kind = old.kind, self._rng.choice([it for it in WIDER[old.kind] if it in self._kinds])
            return f"{old.name} from {before} to {old.kind}"
        return None

    def _reorder(self, version, level):
        self._rng.shuffle(level)
        return " ".join(each.name for each in level)

    def _retype(self, version, level):
        """Give a field values of another meaning. Most such kinds are stored as the old one is."""
        if old := self._pick(level):
            alike = {"long": ("millis", "micros", "boolean"), "int": ("date", "text"), "millis": ("long",)}
            kind = self._rng.choice(
                [it for it in alike.get(old.kind, ()) if it in self._kinds] or self._kinds
            )
            if kind != old.kind:
                before, old.kind, old.serial = old.kind, kind, next(self._serials)
                return f"{old.name} from {before} to {kind}"
        return None

    def _reuse_name(self, version, level):
        """Add a field under the name of one that was dropped or renamed."""
        names = [(it.name, it.kind) for it in version.retired]
        names += [(alias, it.kind) for it in level if not it.members for alias in it.aliases]
        if names := [each for each in names if each[0] not in {it.name for it in level}]:
            name, kind = self._rng.choice(names)
            for each in level:
                each.aliases = [alias for alias in each.aliases if alias != name]
            return self._add(version, level, self._rng.choice((kind, None)), name=name)
        return None

    def _reuse_number(self, version, level):
        used = {it.number for each in version.levels() for it in each}
        if free := [each for each in version.retired if each.number not in used]:
            version.reserves_numbers = False
            old = self._rng.choice(free)
            return self._add(version, level, old.kind, number=old.number)
        return None

    def _renumber(self, version, level):
        if old := self._pick(level):
            old.number = next(self._serials)
            return f"{old.name} to {old.number}"
        return None
