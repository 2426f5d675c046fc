"""Says which topics belong together, for links, backups and restores alike. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence, Set
from typing import TYPE_CHECKING, Final, NamedTuple

from streamkeep_common.findings import Finding, Kind, Severity
from streamkeep_common.share_groups import DEAD_LETTER_TOPIC
from streamkeep_common.topics import SCHEDULES_SUFFIX, SCHEMAS_TOPIC
from streamkeep_proto.v1.restore_points_pb2 import GroupConfigs, GroupPoint

if TYPE_CHECKING:
    from streamkeep._topics.applications import Application

SCHEMAS_APART: Final = Kind(
    "schemas-apart",
    Severity.WARNING,
    "the registry's topic {topic} is left out: if the records have schema ids, another registry decodes them "
    "with the wrong schemas, or not at all",
)
"""The selection leaves out the registry's topic. In a switchover, this is a notice.

Select [what belongs together](link-file.md#what-belongs-together).
"""

DEAD_LETTERS_APART: Final = Kind(
    "dead-letters-apart",
    Severity.WARNING,
    "the dead letters in {topics} do not move with their queues {groups}; if they are brought together "
    "later, handled letters may count as dead again, and a redrive repeats those jobs",
)
"""The selection has a queue without its dead letters, or the reverse.

Select [what belongs together](link-file.md#what-belongs-together).
"""

SHARE_LETTERS_APART: Final = Kind(
    "share-dead-letters-apart",
    Severity.WARNING,
    "the share groups {groups} move without their dead-letter topics {topics}: those letters stay behind, "
    "and rejected records wait until such a topic can be written",
)
"""The selection has a share group without its dead-letter topic.

Select [what belongs together](link-file.md#what-belongs-together).
"""

SCHEDULES_APART: Final = Kind(
    "schedules-apart",
    Severity.WARNING,
    "the schedules in {topics} do not move with their queues {groups}, so ticks of their periodic jobs may "
    "be skipped or enqueued again; select those topics together",
)
"""The selection has a queue without its schedules, or the reverse.

Select [what belongs together](link-file.md#what-belongs-together).
"""

APPLICATION_DIVIDED: Final = Kind(
    "application-divided",
    Severity.WARNING,
    "only a part of the Streams application {group} is included, without {topics}: it may repeat or lack "
    "results, and if its offsets and its state no longer belong together, it stops and says how to go on",
)
"""The selection has only some of a Streams application's topics.

Select [what belongs together](link-file.md#what-belongs-together).
"""

KINDS: Final = (SCHEMAS_APART, DEAD_LETTERS_APART, SHARE_LETTERS_APART, SCHEDULES_APART, APPLICATION_DIVIDED)


class Selection(NamedTuple):
    """The topics that an operation takes, those that it leaves out, and the applications that use either.

    `others` has the registry's topic only if that may have schemas which the target lacks.
    """

    topics: Set[str] = frozenset()
    others: Set[str] = frozenset()
    applications: Sequence[Application] = ()
    renamed: Set[str] = frozenset()
    """Topics whose records are taken under another name, and so without their queues and applications."""


def missing_companions(
    selection: Selection, groups: Iterable[GroupPoint], configs: Iterable[GroupConfigs] = ()
) -> Iterator[Finding]:
    """Yield a warning wherever the selection parts records from their schemas, a queue from its dead letters
    or schedules, or an application from one of its topics. `groups` and `configs` are a restore point's.
    """
    topics = selection.topics
    if (topics or selection.renamed) and SCHEMAS_TOPIC in selection.others:
        yield SCHEMAS_APART(topic=SCHEMAS_TOPIC)
    moving = []
    for group in groups:
        # A group's offsets move with the topics that it reads.
        if moves := any(each.topic in topics for each in group.topics):
            moving.append(group)
        yield from _of_queue(selection, group, moves=moves)
    yield from _of_share_groups(selection, moving, configs)
    yield from _of_applications(selection, {each.group for each in moving})


def _of_queue(selection: Selection, group: GroupPoint, *, moves: bool) -> Iterator[Finding]:
    """A queue's dead letters and schedules must move if it does, and stay if it does not."""
    topics, others = selection.topics, selection.others
    letters = group.queue.dead_letters
    has_letters = group.queue_state.dead_letters_id or letters in topics or letters in others
    if has_letters and moves != (letters in topics):
        yield DEAD_LETTERS_APART(topic=letters, group=group.group)
    schedules = group.group + SCHEDULES_SUFFIX
    if letters and schedules in (others if moves else topics):
        yield SCHEDULES_APART(topic=schedules, group=group.group)


def _of_share_groups(
    selection: Selection, moving: Iterable[GroupPoint], configs: Iterable[GroupConfigs]
) -> Iterator[Finding]:
    """A share group has a queue for each of its topics, and needs its dead-letter topic if any one moves."""
    shares = {each.queue.share_group for each in moving if each.queue.share_group}
    for name, letters in sorted({(it.group, it.values.get(DEAD_LETTER_TOPIC, "")) for it in configs}):
        if letters and name in shares and letters not in selection.topics:
            yield SHARE_LETTERS_APART(topic=letters, group=name)


def _of_applications(selection: Selection, moving: Set[str]) -> Iterator[Finding]:
    """An application needs all its topics as soon as its group moves, or one of them does."""
    for each in selection.applications:
        if each.name in moving or not each.topics.isdisjoint(selection.topics):
            for topic in sorted(each.topics & selection.others):
                yield APPLICATION_DIVIDED(group=each.name, topic=topic)
