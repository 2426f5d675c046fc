"""Keeps the fields that `keep`, `mask` and `drop` hide out of dead letters and their messages. No I/O."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

from streamkeep._topics.dead_letters import PREFIX
from streamkeep.connect.errors import Rejected
from streamkeep.connect.records import Record
from streamkeep.connect.settings.transforms import BUILT_IN, Cast, Drop, Keep, Mask, Transform
from streamkeep.connect.tasks.dead_letters import FailedRecord, transform_all

_WITHHELD = (f"{PREFIX}withheld", b"true")
"""The header of a dead letter whose value is left out, because its hidden fields could not be found."""

_QUOTED = re.compile(r"""(column |field |= |\{)?(?<!\w)('(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")""")
"""Quoted text. After the words of the first group, it is a name or a setting rather than a value."""


class HiddenFields:
    """Takes a rejected record through a connector's transforms, up to the last one that hides fields."""

    def __init__(self, transforms: Sequence[Transform]) -> None:
        ends = [end for end, each in enumerate(transforms, 1) if isinstance(each, Keep | Mask | Drop)]
        steps = transforms[: max(ends, default=0)]
        self._has_custom_step = any(type(each) not in BUILT_IN.values() for each in steps)
        # A cast may be what has failed, and only a custom transform can depend on one.
        self._steps = [each for each in steps if self._has_custom_step or not isinstance(each, Cast)]

    def of_input(self, bad: FailedRecord, decoder: Transform | None = None) -> FailedRecord:
        """Hide the fields of a record that is as it was before the decoder and the transforms."""
        if not self._steps:
            return bad
        decoded, damaged = transform_all([decoder] if decoder else [], [bad.record])
        if damaged:
            return self.of_unreadable(bad)
        results, failed = transform_all(self._steps, decoded)
        if failed and self._has_custom_step:  # Its message may quote anything.
            cause = f"a transform raised {type(bad.error).__name__} before the record's fields were hidden"
            return _withheld(bad._replace(error=Rejected(cause)))
        if len(results) != 1:
            return _withheld(bad)
        return bad._replace(record=replace(bad.record, value=results[0].value, headers=results[0].headers))

    def of_unreadable(self, bad: FailedRecord) -> FailedRecord:
        """Withhold input that could not be parsed. A hidden value may be anywhere in it, as in a CSV row
        whose cells have shifted.
        """
        if not self._steps:
            return bad
        cause = _QUOTED.sub(lambda found: found[0] if found[1] else "[hidden]", str(bad.error))
        return _withheld(bad._replace(error=Rejected(cause)))


def is_withheld(record: Record) -> bool:
    return record.value == b"" and _WITHHELD in record.headers


def _withheld(bad: FailedRecord) -> FailedRecord:
    """The value becomes empty rather than null, so that a replay of the dead letter deletes no key."""
    if not bad.record.value:
        return bad
    return bad._replace(record=replace(bad.record, value=b"", headers=[*bad.record.headers, _WITHHELD]))
