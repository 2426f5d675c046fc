"""What a check or a plan has found, as data from which its messages are derived. This module performs no I/O.

A feature declares its kinds of finding once, and the reference lists their codes:

    RECORDS_GONE = Kind("records-gone", Severity.WARNING, "{count} offsets of {partitions} are gone")

    found = [RECORDS_GONE(topic="orders", partition=each, offsets=range(0, 5)) for each in (0, 1)]
    messages(found)  # ["10 offsets of orders-0, orders-1 are gone"]
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

_NAMES_SHOWN: Final = 5


class Severity(StrEnum):
    """How much a finding matters."""

    NOTICE = "notice"
    """Nothing is at risk."""
    WARNING = "warning"
    """Something is lost, repeated or left behind, which may be intended. The operation goes on."""
    ERROR = "error"
    """A check fails, and an operation that can refuse does so."""


@dataclass(frozen=True, slots=True)
class Kind:
    """One kind of finding. Call it to make a `Finding`. Its `code` never changes between releases.

    `template` is a format string. It may use the finding's values by name, and its subject as `{topic}`,
    `{partition}` (with the topic's name) and `{group}`. Findings that agree in all of those that it uses
    share one message, in which `{topics}`, `{partitions}`, `{groups}`, `{items}` and `{ranges}` list them,
    and `{count}` is the number of their offsets.
    """

    code: str
    severity: Severity
    template: str
    advice: str = ""
    """What the user can do, in whole sentences."""

    def __call__(
        self,
        *,
        topic: str | None = None,
        partition: int | None = None,
        group: str | None = None,
        item: object = None,
        offsets: range | None = None,
        **values: object,
    ) -> Finding:
        named = tuple((name, str(value)) for name, value in sorted(values.items()))
        return Finding(self, topic, partition, group, None if item is None else str(item), offsets, named)


@dataclass(frozen=True, slots=True)
class Finding:
    """One thing that a check or a plan has found. The parts of its subject that do not apply are None."""

    kind: Kind
    topic: str | None = None
    partition: int | None = None
    group: str | None = None
    """A consumer group or a work queue."""
    item: str | None = None
    """Any other subject, such as an ACL, a user, a setting or an object in a bucket."""
    offsets: range | None = None
    """The offsets of the records that may be lost or repeated."""
    values: tuple[tuple[str, str], ...] = ()
    """The other values in its message, by name."""

    @property
    def code(self) -> str:
        """The stable name of its kind, which the reference explains."""
        return self.kind.code

    @property
    def severity(self) -> Severity:
        """Whether it is a notice, a warning or an error."""
        return self.kind.severity

    @property
    def text(self) -> str:
        """The message for this finding alone. Its wording may change between releases."""
        return _message([self])

    def to_json(self) -> dict[str, object]:
        """Return the form that `-o json` prints. `end_offset` is the first offset that is not affected."""
        return {
            "code": self.code,
            "severity": self.severity.value,
            "topic": self.topic,
            "partition": self.partition,
            "group": self.group,
            "item": self.item,
            "start_offset": None if self.offsets is None else self.offsets.start,
            "end_offset": None if self.offsets is None else self.offsets.stop,
            "text": self.text,
        }


def merged(findings: Iterable[Finding]) -> list[tuple[Kind, str]]:
    """Return each message with its kind, in the order of their first findings. Duplicates count once."""
    alike: dict[object, list[Finding]] = {}
    for each in dict.fromkeys(findings):
        subject = [value for name, value in _subject(each).items() if f"{{{name}}}" in each.kind.template]
        alike.setdefault((each.kind, each.values, *subject), []).append(each)
    return [(each[0].kind, _message(each)) for each in alike.values()]


def messages(findings: Iterable[Finding], *severities: Severity) -> list[str]:
    """Return the messages for the findings that have one of the `severities`, or for all if none is given."""
    return [text for kind, text in merged(findings) if not severities or kind.severity in severities]


def listed(names: Iterable[object]) -> str:
    """Format names for a message, sorted and limited to five, as in "a, b, c, d, e and 3 more"."""
    texts = sorted(map(str, names))
    more = len(texts) - _NAMES_SHOWN
    return ", ".join(texts[:_NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")


def _subject(finding: Finding) -> dict[str, str | None]:
    partition = finding.topic if finding.partition is None else f"{finding.topic}-{finding.partition}"
    return {"topic": finding.topic, "partition": partition, "group": finding.group, "item": finding.item}


def _message(alike: Sequence[Finding]) -> str:
    subjects = [_subject(each) for each in alike]
    lists = {f"{name}s": listed({each[name] for each in subjects} - {None}) for name in subjects[0]}
    ranges = [(_subject(each)["partition"], each.offsets) for each in alike if each.offsets]
    return alike[0].kind.template.format_map(
        {
            **subjects[0],
            **lists,
            "count": f"{sum(offsets.stop - offsets.start for _, offsets in ranges):,}",
            "ranges": listed(f"{name} (offsets {each.start} to {each.stop - 1})" for name, each in ranges),
            **dict(alike[0].values),
        }
    )
