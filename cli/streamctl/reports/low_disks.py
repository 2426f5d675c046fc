"""Names the largest topics of each log directory that runs low on space."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from streamctl.reports import health_kinds as kinds
from streamctl.reports.problems import Problem
from streamctl.text import size_text
from streamkeep import StreamkeepError
from streamkeep_proto.v1.broker_pb2 import LogDir, LogDirState

LOW_RATIO = 0.1
"""A disk is low with less than this part of it left above `min_free_bytes`, as for the alert."""
TOPICS_NAMED = 5


def low_disks(dirs: Mapping[int, Sequence[LogDir] | StreamkeepError]) -> Iterator[Problem]:
    """Yield a notice for each low directory with records. Brokers list only what the user may describe."""
    for number, found in dirs.items():
        for each in () if isinstance(found, StreamkeepError) else found:
            room_bytes = max(each.free_bytes - each.min_free_bytes, 0)
            is_full = each.state == LogDirState.READ_ONLY
            is_low = is_full or room_bytes < LOW_RATIO * each.total_bytes
            if is_low and (largest := _largest_topics(each)):
                room = f"low on space, with {size_text(room_bytes)} left"
                listed = ", ".join(f"{topic} ({size_text(size)})" for topic, size in largest.items())
                state = "full" if is_full else room
                yield kinds.LOG_DIR_LOW.of(
                    f"{number}:{each.path}", topics=largest, state=state, largest=listed
                )


def _largest_topics(log_dir: LogDir) -> dict[str, int]:
    sizes: Counter[str] = Counter()
    for replica in log_dir.replicas:
        sizes[replica.topic] += replica.size_bytes
    return {topic: size for topic, size in sizes.most_common(TOPICS_NAMED) if size}
