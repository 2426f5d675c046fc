"""What the shop was told, kept outside its clusters, and what each accident entitles a procedure to lose."""

from collections import Counter, defaultdict
from dataclasses import dataclass, replace
from enum import Enum

ANYTHING = object()
"""Among a fact's alternatives: it may have any value, or none."""
DURABILITY = ("replicas", "min_insync_replicas")
CONFIGURATION = ("setting", "partitions", "acl", "quota", *DURABILITY)
REGISTRY = ("schema", "version", "level")


class Fate(Enum):
    KEPT = "must be there"
    DOUBTFUL = "may be there, until the next look decides"
    LOST = "was lost or deleted, and must stay away"
    ABORTED = "was never committed"


@dataclass(frozen=True)
class Entry:
    """One input record. `value` is None for a tombstone, and `position` is its partition and offset."""

    id: int
    day: int
    topic: str
    customer: int
    key: bytes | None
    value: bytes | None
    position: tuple[int, int] | None = None
    transaction: int | None = None
    expires_ms: int | None = None
    fate: Fate = Fate.KEPT
    lingers: bool = False
    """The record left its topic while the applications kept their state, so their results may include it."""
    may_return: bool = False
    """The record was lost from one bucket. The other cluster may still have it."""
    timestamp_ms: int = 0

    @property
    def headers(self):
        return [("entry", b"%d" % self.id), ("day", b"%d" % self.day)]


@dataclass(frozen=True)
class Mark:
    """The ledger at a moment to which a procedure returns."""

    entries: dict
    facts: dict
    handled: Counter
    begun: Counter


class Ledger:
    """`facts` maps these to their values: ("setting", TOPIC, NAME); "partitions", "discarded" or a kind of
    DURABILITY with a TOPIC; ("acl", RULE) and ("quota", QUOTA); ("schema", ID), ("version", SUBJECT, ID) and
    ("level", SUBJECT).

    `repeats` counts how often an application may handle an order again, by (APPLICATION, ID), and `owed` how
    often it must have handled it, where that is more than once.
    """

    def __init__(self):
        self.entries = {}
        self.facts = {}
        self.alternatives = defaultdict(set)
        self.repeats = Counter()
        self.owed = {}
        self.skips = set()
        self.held = set()
        self.gaps = set()
        """The partitions that have given up offsets, in which the two clusters may differ."""

    def of(self, topic):
        return [each for each in self.entries.values() if each.topic == topic]

    def change(self, entries, **fields):
        for each in list(entries):
            self.entries[each.id] = replace(self.entries[each.id], **fields)

    def mark(self, handled, begun=None):
        """`handled` counts the orders whose handling the cluster has stored, and `begun` those for which it
        may have."""
        return Mark(dict(self.entries), dict(self.facts), Counter(handled), Counter(begun or handled))

    def roll_back(self, mark, handled, topic=None):
        """The cluster, or one topic, returns to the mark or a little later: what it had then must be there,
        and what happened since may be undone. `handled` counts all handlings until the accident."""
        for each in self.of(topic) if topic else list(self.entries.values()):
            if each.id in mark.entries:
                self.entries[each.id] = mark.entries[each.id]
            elif each.fate is not Fate.ABORTED:
                self.change([each], fate=Fate.DOUBTFUL, lingers=topic is not None)
        handled = Counter(
            {it: times for it, times in handled.items() if topic in (None, self.entries[it[1]].topic)}
        )
        self.repeats += handled - mark.handled
        self.owed |= {case: times + 1 for case, times in handled.items() if not mark.begun[case]}
        self.roll_back_facts(mark, topic)

    def roll_back_facts(self, mark, topic=None):
        for fact in self.facts.keys() | mark.facts.keys():
            if topic in (None, fact[1]) and self.facts.get(fact) != mark.facts.get(fact):
                self.alternatives[fact].add(mark.facts.get(fact))

    def forget_configuration(self, fallbacks):
        """Rules, quotas and settings may be lost. One that `fallbacks` names may take only that value."""
        for fact in self.facts:
            if fact[0] in ("setting", "acl", "quota", "min_insync_replicas"):
                self.alternatives[fact].add(fallbacks.get(fact[-1], ANYTHING))

    def accept(self, found, kinds):
        """From now on, expect the values that were found for facts of these kinds."""
        self.facts |= {fact: value for fact, value in found.items() if fact[0] in kinds}

    def retain(self, entries, retention_ms):
        for each in entries:
            self.change([each], expires_ms=each.timestamp_ms + retention_ms)

    def delete(self, topic):
        self.change(self._present(self.of(topic)), fate=Fate.LOST, lingers=True)
        self.change(self.of(topic), may_return=False)

    def give_up(self, topic, partition, offsets):
        """These offsets may be gone, although the applications may have seen them."""
        entries = [each for each in self._present(self.of(topic)) if _lies_in(each, partition, offsets)]
        self.change(entries, fate=Fate.DOUBTFUL, lingers=True, may_return=True)
        if offsets:
            self.gaps.add((topic, partition))

    def excuse(self, application, partition, offsets):
        """The application may skip these orders, or handle them again."""
        for each in self.of("orders"):
            if _lies_in(each, partition, offsets):
                self.skips.add((application, each.id))
                self.repeats[application, each.id] += 1

    def hold(self, mark, backup_ms):
        """What had not expired when the backup was complete outlives its retention after a restore."""
        self.held = {each.id for each in mark.entries.values() if (each.expires_ms or 0) > backup_ms}

    def decide(self, records):
        """Settle the doubtful entries by the records that were found, and note where the moved ones are."""
        found = {each.id: each for each in records}
        for each in list(self.entries.values()):
            if each.fate is Fate.DOUBTFUL and each.id in found:
                self.change([each], fate=Fate.KEPT, lingers=False, may_return=False)
            elif each.fate is Fate.DOUBTFUL:
                self.change([each], fate=Fate.LOST)
            if each.position is None and each.id in found:
                self.change([each], position=found[each.id].position)

    def close_case(self):
        """The operator has set everything again. Only what the registry has lost stays lost."""
        self.held = set()
        for fact in [each for each in self.alternatives if each[0] not in REGISTRY]:
            del self.alternatives[fact]

    @staticmethod
    def _present(entries):
        return [each for each in entries if each.fate in (Fate.KEPT, Fate.DOUBTFUL)]


def _lies_in(entry, partition, offsets):
    return entry.position is not None and entry.position[0] == partition and entry.position[1] in offsets
