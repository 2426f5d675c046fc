"""Words what readers lose, what they keep, and the remedies. This module performs no I/O."""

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
from streamkeep_common.waiting import WAIT_MS

KIND = "retention"
_MONTH_MS = 30 * 86_400_000
READERS_NAMED = 10
TOPICS_NAMED = 3
"""How many of one reader's notices are shown, so that a reader of many topics does not bury the others."""
GIVEN_UP_SHOWN_MS = 3 * 86_400_000
"""How long a loss to a filling disk is reported after its readers have moved on: longer than a weekend."""
OF_READERS = {
    kinds.READER_OVERTAKEN: "with a loss",
    kinds.READER_NEAR_LOSS: "near a loss",
    kinds.READER_KEEPS_RECORDS: "keeping records",
}
"""The notices about one reader and one topic, with the state of such readers."""


class _Risk(NamedTuple):
    left_ms: float
    cases: tuple[str, ...]
    values: dict[str, str]
    setting: str
    reader: Reader


def notices_of(readers: Sequence[Reader]) -> list[Problem]:
    """Return the losses, then the risks, the nearest first, and then who keeps records, by size."""
    readers = [each for each in readers if not each.is_hidden]
    found = [*_past_losses(readers), *_failover_risks(readers), *_risk_notices(readers)]
    holders = sorted(readers, key=lambda each: -sum(each.sizes(each.held())))
    found += filter(None, map(_holding, holders))
    if unknown := {each.policy.topic for each in readers if not each.is_measured}:
        reason = f"a leader did not answer for {counted(len(unknown), 'topic')}"
        found.append(kinds.RETENTION_UNCHECKED.of(EVERY, reason=reason))
    return found


def _risk_notices(readers: Sequence[Reader]) -> list[Problem]:
    risks = [risk for each in readers for risk in _risks(each)]
    risks.sort(key=lambda each: each.left_ms)
    nearest = list(dict.fromkeys(each.reader.name for each in risks))[:READERS_NAMED]
    # The commands that are shown name no reader that is not shown. Later ones only add names.
    shown = _lists([each for each in risks if each.reader.name in nearest])
    whole = _lists(sorted(risks, key=lambda each: each.reader.name not in nearest))
    found: list[Problem] = []
    for risk in risks:
        lists = shown if risk.reader.name in nearest else whole
        found.append(_risk_notice(risk, lists.get(risk.reader.policy.topic, ())))
    return found


def abridged(found: Sequence[Problem]) -> list[Problem]:
    """Keep the first ten readers of each kind of notice, and count the rest."""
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


def _notice(kind: HealthKind, reader: Reader, cases: Sequence[str], /, **values: object) -> Problem:
    return kind.of(reader.name, *cases, topics=[reader.policy.topic], source=reader.policy.topic, **values)


def _amount(reader: Reader, count: int, noun: str) -> str:
    if reader.may_count_gaps:
        return f"up to {counted(count, noun)} (counting any offsets that a failover has skipped)"
    return counted(count, noun)


# --- losses ---


def _past_losses(readers: Sequence[Reader]) -> Iterator[Problem]:
    """Yield the readers that retention has overtaken. A mirror's readers read its source."""
    readers = [each for each in readers if not each.policy.is_mirror]
    overtaken = set()
    for reader in readers:
        if notice := _loss(reader):
            overtaken.add(reader.policy.topic)
            yield notice
    for topic, reader in {each.policy.topic: each for each in readers}.items():
        if topic not in overtaken and (ago_ms := _given_up_ago_ms(reader)) is not None:
            age = seconds_text(ago_ms / 1_000)
            yield kinds.READER_OVERTAKEN.of(EVERY, "filling-disk", topics=[topic], source=topic, age=age)


def _loss(reader: Reader) -> Problem | None:
    if missed := sum(reader.missed().values()):
        cases = []
    elif reader.has_missed_jobs():
        cases, missed = ["jobs"], reader.expired
    elif reader.may_have_missed_tombstones():
        cases = ["tombstones"]
    else:
        return None
    cause = "; a filling disk has ended the waiting" if _given_up_ago_ms(reader) is not None else ""
    command = "" if reader.is_named or reader.kind != "group" else release_command(reader)
    cases += ["unused"] if command else []
    amount = counted(missed, "record")
    return _notice(kinds.READER_OVERTAKEN, reader, cases, amount=amount, cause=cause, command=command)


def _given_up_ago_ms(reader: Reader) -> int | None:
    times_ms = (each.given_up_ago_ms for each in reader.logs.values())
    return min((each for each in times_ms if each is not None and each < GIVEN_UP_SHOWN_MS), default=None)


# --- risks ---


def _failover_risks(readers: Sequence[Reader]) -> Iterator[Problem]:
    """Yield the readers whose records a follower no longer has. No setting brings those back to it."""
    for reader in readers:
        for broker, count in reader.lacking_on_followers().most_common(1):
            amount = counted(count, "unread record")
            yield _notice(kinds.READER_NEAR_LOSS, reader, ["failover"], amount=amount, broker=broker)


def _risks(reader: Reader) -> Iterator[_Risk]:
    """Yield one risk for all that `retain_for` would end, and one for the size cap, which it would not."""
    policy, noun = reader.policy, "unread record" if reader.kind == "group" else "unfinished record"
    amount = _amount(reader, reader.unread_count(), noun)
    if not reader.is_named and (losses := sorted(_near_losses(reader))):
        left_ms, _, setting = losses[0]
        values = {"amount": amount, "losses": ", and ".join(text for _, text, _ in losses)}
        yield _Risk(left_ms, (), values, setting, reader)
    largest = max(reader.sizes(reader.unread()), default=0)
    if reader.offsets and policy.size_bytes is not None and largest > policy.size_bytes * WARNING_RATIO:
        values = {"amount": amount, "size": size_text(largest), "limit": exact_size_text(policy.size_bytes)}
        left = 0 if largest >= policy.size_bytes else math.inf
        yield _Risk(left, ("size",), values, "retention_bytes", reader)


def _near_losses(reader: Reader) -> Iterator[tuple[int, str, str]]:
    """Yield the time left, the wording and the setting of each loss that is near."""
    events = {
        "retention_ms": "retention may delete the oldest",
        "delete_retention_ms": "compaction may remove tombstones among them",
    }
    for setting, age_ms, limit_ms in reader.deadlines():
        if age_ms >= limit_ms * WARNING_RATIO:
            left_ms = max(0, limit_ms - age_ms)
            when = f"in {seconds_text(left_ms / 1_000)}" if left_ms else "at any moment"
            cannot_wait = setting in reader.policy.unset and setting not in reader.waits
            cause = ", because a leader's disk is filling or its release is old" if cannot_wait else ""
            yield left_ms, f"{events[setting]} {when}{cause}", setting


def _risk_notice(risk: _Risk, names: Sequence[str]) -> Problem:
    """`names` is the new `retain_for` of the reader's topic."""
    kind, reader = kinds.READER_NEAR_LOSS, risk.reader
    if reader.policy.is_mirror:
        return _notice(kind, reader, [*risk.cases, "mirror"], setting=risk.setting, **risk.values)
    return _notice(kind, reader, risk.cases, command=_keeping_command(risk, names), **risk.values)


def _keeping_command(risk: _Risk, names: Sequence[str]) -> str:
    policy = risk.reader.policy
    if risk.setting != "retention_bytes" and risk.reader.name in names:
        return alter_command(policy.topic, RETAIN_FOR, ",".join(names))
    limit = "-1"
    if risk.setting == "delete_retention_ms":  # It has no value for "forever".
        limit = duration_text((risk.reader.ages | risk.reader.waits)[risk.setting].limit_ms + _MONTH_MS)
    return alter_command(policy.topic, risk.setting, limit)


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
    return _command("topic alter", [topic], ["--set", f"{setting}={value}"])


def _command(verb: str, names: Sequence[str], options: Sequence[str] = ()) -> str:
    looks_like_option = any(each.startswith("-") for each in names)
    words = [*options, "--", *names] if looks_like_option else [*names, *options]
    return shlex.join(["streamctl", *verb.split(), *words])


# --- what readers keep ---


def release_command(reader: Reader) -> str:
    """Return the command after which the topic no longer waits for this reader in the way that it does."""
    policy = reader.policy
    if reader.is_named:
        others = (each for each in policy.named if each != reader.name)
        return alter_command(policy.topic, RETAIN_FOR, ",".join(others))
    if reader.has_dead_letters and reader.kind == "queue":
        return _command("queue discard", [reader.name])
    if reader.kind == "group":
        return _command("group delete-offsets", [reader.name, policy.topic])
    return _command("queue delete" if reader.kind == "queue" else "group delete", [reader.name])


def _holding(reader: Reader) -> Problem | None:
    kind, held = kinds.READER_KEEPS_RECORDS, reader.held()
    amount = _amount(reader, sum(held.values()), "record")
    if "retention_ms" in reader.ages:
        amount += f" (about {size_text(sum(reader.sizes(held)))})"
    else:
        amount = f"the tombstones among {amount}"
    if reader.is_named and not reader.offsets:
        lack = "has no offsets there" if reader.kind else "matches no group"
        so_far = f", so far {amount} beyond retention" if held else ""
        return _notice(kind, reader, ["absent"], lack=lack, so_far=so_far)
    if not held:
        return None
    limit = "" if reader.is_named else f" for up to {WAIT_MS // 86_400_000} days"
    if reader.policy.is_mirror:
        return _notice(kind, reader, ["mirror"], amount=amount, limit=limit)
    return _notice(kind, reader, [], amount=amount, limit=limit, command=release_command(reader))


def holder_fields(reader: Reader) -> dict[str, Cell]:
    """Return the JSON fields of a reader that a topic waits for. A figure that is unknown is None."""
    overdue, is_known = reader.overdue(), reader.is_measured
    has_size = is_known and ("retention_ms" in reader.ages or not overdue)
    return {
        "name": reader.name,
        "type": reader.kind or None,
        "unread_records": reader.unread_count() if is_known else None,
        "retained_records": sum(overdue.values()) if is_known else None,
        "retained_bytes": sum(reader.sizes(overdue)) if has_size else None,
        "state": _state(reader),
        "release": release_command(reader) if overdue and not reader.policy.is_mirror else None,
    }


def _state(reader: Reader) -> str:
    if reader.is_hidden:
        return "unknown"
    if reader.is_named and not reader.offsets:
        return Alarming("no offsets" if reader.kind else "no such group")
    return "holding" if reader.overdue() else "ok" if reader.is_measured else "unknown"


def holders_table(readers: Sequence[Reader]) -> Table:
    rows = []
    for fields in map(holder_fields, readers):
        if isinstance(size_bytes := fields["retained_bytes"], int):
            fields["retained_bytes"] = size_text(size_bytes)
        rows.append([value for name, value in fields.items() if name != "release"])
    columns = ("RETAINED FOR", "TYPE", "UNREAD", "BEYOND RETENTION", "SIZE", "STATE")
    return Table(columns, rows, optional=["TYPE"])
