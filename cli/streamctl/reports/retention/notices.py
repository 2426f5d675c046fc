"""Words what readers are about to lose, what they keep, and the remedies. This module performs no I/O."""

from __future__ import annotations

import math
import shlex
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from streamctl.reports import health_kinds as kinds
from streamctl.reports.problems import EVERY, HealthKind, Problem
from streamctl.reports.retention.readers import WARNING_RATIO, Reader
from streamctl.reports.table import Alarming, Cell, Table
from streamctl.text import counted, duration_text, exact_size_text, seconds_text, size_text
from streamkeep_common.settings.topic import RETAIN_FOR, retained_for

KIND = "retention"
_MONTH_MS = 30 * 86_400_000
READERS_NAMED = 10
TOPICS_NAMED = 3
"""How many of one reader's notices are shown, so that a reader of many topics does not bury the others."""
OF_READERS = {kinds.READER_NEAR_LOSS: "near a loss", kinds.READER_KEEPS_RECORDS: "keeping records"}
"""The notices about one reader and one topic, with the state of such readers."""


class _Risk(NamedTuple):
    left_ms: float
    text: str
    setting: str
    reader: Reader


def notices_of(readers: Sequence[Reader], offset_retention_ms: int | None) -> list[Problem]:
    """Return the risks, the nearest first, and then who keeps records, by size."""
    readers = [each for each in readers if not each.is_hidden]
    risks = [risk for each in readers for risk in _risks(each, offset_retention_ms)]
    risks.sort(key=lambda each: each.left_ms)
    nearest = list(dict.fromkeys(each.reader.name for each in risks))[:READERS_NAMED]
    # The commands that are shown name no reader that is not shown. Later ones only add names.
    shown = _lists([each for each in risks if each.reader.name in nearest])
    whole = _lists(sorted(risks, key=lambda each: each.reader.name not in nearest))
    found: list[Problem] = []
    for risk in risks:
        lists = shown if risk.reader.name in nearest else whole
        advice, command = _remedy(risk, lists.get(risk.reader.policy.topic, ()))
        found.append(_notice(kinds.READER_NEAR_LOSS, risk.reader, f"{risk.text}; {advice}", command))
    holders = sorted((it for it in readers if it.is_named), key=lambda it: -sum(it.sizes(it.overdue())))
    found += (_notice(kinds.READER_KEEPS_RECORDS, each, text) for each in holders if (text := _holding(each)))
    if unknown := {each.policy.topic for each in readers if not each.is_measured}:
        found.append(kinds.RETENTION_PARTLY_CHECKED.of(EVERY, amount=counted(len(unknown), "topic")))
    return found


def abridged(found: Sequence[Problem]) -> list[Problem]:
    """Keep the first ten readers that are at risk and the first ten that keep records, and count the rest."""
    kept = [each for each in found if each.health_kind not in OF_READERS]
    for kind, state in OF_READERS.items():
        own = [each for each in found if each.health_kind is kind]
        shown: Counter[str] = Counter()
        for each in own:
            if shown[each.name] < TOPICS_NAMED and (each.name in shown or len(shown) < READERS_NAMED):
                shown[each.name] += 1
                kept.append(each)
        readers = len({each.name for each in own}) - len(shown)
        further = sum(each.name in shown for each in own) - shown.total()
        rest = [f"{counted(readers, 'more reader')} {state}"] if readers else []
        rest += [f"{counted(further, 'more notice')} about those above"] if further else []
        if rest:
            kept.append(kinds.READERS_NOT_SHOWN.of(EVERY, rest=", and ".join(rest)))
    return kept


def _notice(kind: HealthKind, reader: Reader, summary: str, command: str = "") -> Problem:
    quoted = f" `{command}`" if command else ""
    return kind.of(
        reader.name, topics=[reader.policy.topic], summary=summary, command=command, quoted_command=quoted
    )


def _amount(reader: Reader, count: int, noun: str) -> str:
    if reader.may_count_gaps:
        return f"up to {counted(count, noun)} (counting any offsets that a failover has skipped)"
    return counted(count, noun)


# --- risks ---


def _risks(reader: Reader, offset_retention_ms: int | None) -> Iterator[_Risk]:
    """Yield one risk for all that `retain_for` would end, and one for the size cap, which it would not."""
    policy, noun = reader.policy, "unread record" if reader.kind == "group" else "unfinished record"
    opening = f"has {_amount(reader, reader.unread_count(), noun)} in topic {policy.topic}"
    if not reader.is_named and (losses := sorted(_losses(reader, offset_retention_ms))):
        if not reader.unread_count():
            opening = f"has stopped reading topic {policy.topic}"
        left_ms, _, setting = losses[0]
        yield _Risk(left_ms, ", and ".join([opening, *(text for _, text, _ in losses)]), setting, reader)
    largest = max(reader.sizes(reader.unread()), default=0)
    if reader.offsets and policy.size_bytes is not None and largest > policy.size_bytes * WARNING_RATIO:
        text = (
            f"{opening}, about {size_text(largest)} in one partition, and retention_bytes deletes "
            f"beyond {exact_size_text(policy.size_bytes)} without waiting for any reader"
        )
        yield _Risk(0 if largest >= policy.size_bytes else math.inf, text, "retention_bytes", reader)


def _losses(reader: Reader, offset_retention_ms: int | None) -> Iterator[tuple[int, str, str]]:
    """Yield the time left, the wording and the setting of each loss that is near."""
    clocks = [
        (setting, each.age_ms, each.limit_ms)
        for setting, each in reader.ages.items()
        if each.positions and not each.has_failed
    ]
    if reader.idle_ms is not None and offset_retention_ms is not None and not reader.policy.is_mirror:
        clocks.append(("offset_retention_ms", reader.idle_ms, offset_retention_ms))
    events = {
        "retention_ms": "retention may delete the oldest",
        "delete_retention_ms": "compaction may remove tombstones among them",
        "offset_retention_ms": "its offsets may expire",
    }
    for setting, age_ms, limit_ms in clocks:
        if age_ms >= limit_ms * WARNING_RATIO:
            left_ms = max(0, limit_ms - age_ms)
            when = f"in {seconds_text(left_ms / 1_000)}" if left_ms else "at any moment"
            yield left_ms, f"{events[setting]} {when}", setting


def _remedy(risk: _Risk, names: Sequence[str]) -> tuple[str, str]:
    """Return advice, and the command that completes it, if any. `names` is the new `retain_for`."""
    policy, advice = risk.reader.policy, "to keep them, run"
    if policy.is_mirror:
        return f"the topic is a mirror, so raise its {risk.setting} in the source cluster", ""
    if risk.setting != "retention_bytes" and risk.reader.name in names:
        return advice, alter_command(policy.topic, RETAIN_FOR, ",".join(names))
    if risk.setting == "offset_retention_ms":
        return "start the group, or raise the brokers' offset_retention_ms", ""
    limit = "-1"
    if risk.setting == "delete_retention_ms":  # It has no value for "forever".
        limit = duration_text(policy.ages_ms[risk.setting] + _MONTH_MS)
    return advice, alter_command(policy.topic, risk.setting, limit)


def _lists(risks: Sequence[_Risk]) -> dict[str, tuple[str, ...]]:
    """Return each topic's `retain_for` with all these readers, so that one's command does not undo another's.

    A name is left out if the list is full or cannot express it.
    """
    lists: dict[str, tuple[str, ...]] = {}
    for reader in (each.reader for each in risks if each.setting != "retention_bytes"):
        names = (*lists.get(reader.policy.topic, reader.policy.named), reader.name)
        with suppress(ValueError):
            if retained_for({RETAIN_FOR: ",".join(names)}) == names:
                lists[reader.policy.topic] = names
    return lists


def alter_command(topic: str, setting: str, value: str) -> str:
    change = ["--set", f"{setting}={value}"]
    words = [*change, "--", topic] if topic.startswith("-") else [topic, *change]
    return shlex.join(["streamctl", "topic", "alter", *words])


# --- what named readers keep ---


def _holding(reader: Reader) -> str:
    topic, overdue = reader.policy.topic, reader.overdue()
    amount = _amount(reader, sum(overdue.values()), "record")
    if "retention_ms" in reader.ages:
        amount += f" (about {size_text(sum(reader.sizes(overdue)))})"
    else:
        amount = f"the tombstones among {amount}"
    if not reader.offsets:
        lack = "has no offsets there" if reader.kind else "matches no group"
        so_far = f", so far {amount} beyond retention" if overdue else ""
        return (
            f"is in retain_for of topic {topic}, but {lack}, and so keeps every record{so_far}; "
            "start that reader, or correct the name"
        )
    if not overdue:
        return ""
    return f"keeps {amount} of topic {topic} beyond retention, until it finishes them or leaves retain_for"


def holder_fields(reader: Reader) -> dict[str, Cell]:
    """Return the JSON fields of a name in `retain_for`. A figure that is unknown is None."""
    overdue, is_known = reader.overdue(), reader.is_measured
    has_size = is_known and ("retention_ms" in reader.ages or not overdue)
    return {
        "name": reader.name,
        "type": reader.kind or None,
        "unread_records": reader.unread_count() if is_known else None,
        "retained_records": sum(overdue.values()) if is_known else None,
        "retained_bytes": sum(reader.sizes(overdue)) if has_size else None,
        "state": _state(reader),
    }


def _state(reader: Reader) -> str:
    if reader.is_hidden:
        return "unknown"
    if not reader.offsets:
        return Alarming("no offsets" if reader.kind else "no such group")
    return "holding" if reader.overdue() else "ok" if reader.is_measured else "unknown"


def holders_table(readers: Sequence[Reader]) -> Table:
    rows = []
    for fields in map(holder_fields, readers):
        if isinstance(size_bytes := fields["retained_bytes"], int):
            fields["retained_bytes"] = size_text(size_bytes)
        rows.append(list(fields.values()))
    columns = ("RETAINED FOR", "TYPE", "UNREAD", "BEYOND RETENTION", "SIZE", "STATE")
    return Table(columns, rows, optional=["TYPE"])
