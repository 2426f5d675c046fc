"""When windows and joins of streams publish their results, and what becomes of the records that they miss."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence

from streamkeep.streams.codecs import Codec
from streamkeep.streams.engine import lead_in
from streamkeep.streams.engine.columns import Columns
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.operator import Operator, StatefulOperator
from streamkeep.streams.engine.step import Step
from streamkeep.streams.engine.watermarks import Watermark
from streamkeep.streams.warning_codes import WarningCode, warn
from streamkeep_common.client_log import get_logger
from streamkeep_common.topics import late_topic

_logger = get_logger(__name__)

LATE = "it came too late"
PARTLY_LATE = "it was counted, but may have come too late for some of its windows or matches"


class ClosingOperator(StatefulOperator, ABC):
    """An operator that holds results until their time has come. During a silence the clock publishes them,
    but advances the step's time no further than that needs. The backlog after a producer's outage is
    therefore late only for the results that were published.
    """

    def __init__(self, step: Step, context: Context, codec: Codec) -> None:
        super().__init__(step, context, codec)
        self.frontier.follows_clock = False

    @abstractmethod
    def next_closing(self) -> int | None:
        """Return a time before which no result is due, or None if the step holds none."""

    def holds_results(self) -> bool:
        return self.next_closing() is not None

    def receive_watermark(self, watermark: Watermark, side: int) -> None:
        combined = self.frontier.update(side, watermark)
        self.on_time(self.frontier.time)
        self.close_until(self.frontier.now)
        if combined is not None:
            self.emit_watermark(combined)

    def close_until(self, time: int) -> None:
        while (due := self.next_closing()) is not None and due <= time:
            self.frontier.time = max(self.frontier.time, due)
            self.on_time(self.frontier.time)


def keep_late(operator: Operator, batch: Columns, indexes: Sequence[int], reason: str = LATE) -> None:
    """Write the records at these indexes to the application's topic of late records, and log that."""
    if batch.headers:  # A record of a lead-in was counted or kept before the reset.
        indexes = [index for index in indexes if lead_in.HEADER not in batch.headers[index]]
    if not indexes:
        return
    context, name, environment = operator.context, operator.step.name, operator.context.environment
    is_missing = reason != PARTLY_LATE
    environment.metrics.late += len(indexes) if is_missing else 0
    is_kept = context.keep_late(name, batch, indexes, reason)
    if environment.may_warn("late" if is_missing else "partly late", name):
        warn(
            _logger,
            WarningCode.LATE_RECORDS,
            "step '%s' misses records, such as one with time %d: %s (late records so far: %d). They %s topic "
            "'%s'. To count such records, raise allowed_lateness= or grace=, and pass --no-finish to "
            "scheduled runs. `streamctl streams reset %s --to-datetime TIME` processes them again.",
            name,
            batch.times[indexes[0]],
            reason,
            environment.metrics.late,
            "are kept in" if is_kept else "are lost, because this process may not create or write",
            late_topic(environment.options.name),
            environment.options.name,
        )
