"""Says whether a topic's retention waits for the readers that the cluster knows. This module performs no I/O.

It does where nobody has set the limit, neither on the topic nor as a default. A limit that somebody has set
may be a deadline for erasure, so it waits only for the readers in `retain_for`.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import Literal

from streamkeep_proto.v1.coordinator_pb2 import TopicSetting
from streamkeep_proto.v1.settings_pb2 import FROM_DEFAULT, DescribedSetting

WAIT_MS = 30 * 86_400_000
"""How long beyond a limit that is unset a record or a tombstone waits for the known readers."""

AgeLimit = Literal["retention_ms", "delete_retention_ms"]
AGE_LIMITS: tuple[AgeLimit, ...] = ("retention_ms", "delete_retention_ms")


def is_unset(limit: AgeLimit, given: Container[str]) -> bool:
    """Return whether nobody has set the limit. `given` is `TopicImage.settings`, or from `given_names`."""
    return limit not in given


def given_names(settings: Iterable[TopicSetting | DescribedSetting]) -> set[str]:
    """Return the names of those settings of a described topic that somebody has set."""
    return {each.name for each in settings if each.source != FROM_DEFAULT}
