"""The clock by which a broker expires records, tombstones, producers, offsets and transactional ids.

A wall clock that is briefly wrong must not cause deletions. A jump of the wall clock is detected by comparing
it with the monotonic clock or, at startup, with the coordinator's clock. For an hour after a jump, either the
old or the new time may be right. The age of data is then measured against the earlier time, and new state is
stamped with the later one, so that nothing expires too soon.

All clocks may also start out wrong together, as on a single machine. For an hour after a start, expiry
therefore goes by the last time that the broker trusted, plus the time for which it has run since.
"""

from __future__ import annotations

import logging
from typing import NamedTuple

from streamkeep_common.seams import Clock

STEP_S = 60.0
"""Two clocks that differ by more than this indicate a clock jump rather than normal drift."""
TRUSTED_AFTER_S = 3_600.0
FUTURE_MS = 3_600_000
"""A time this far ahead of the clock counts as a future time. Smaller clock skew is common."""

_logger = logging.getLogger(__name__)


class ClockNote(NamedTuple):
    """What a broker passes on to its next run, so that frequent restarts do not suspend expiry.

    Both times advance only while the broker runs, so they are never ahead of the readings that they are from.
    """

    trusted_ms: int
    """A time that has certainly been reached, or 0 if there is none."""
    doubted_ms: int
    """A later reading of the clock, which is trusted once nobody has corrected it in an hour of running."""
    stood_ms: int
    """For how long the broker has run since that reading."""


class RetentionClock:
    """The clock by which data expires. It keeps a jump of the wall clock from expiring data too early.

    Times are milliseconds since 1970.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._started_at_s = clock.monotonic()
        self._wall_s = self._earliest_s = self._settled_s = self._offset_s(clock.now_ms())
        self._coordinator_s: float | None = None
        self._stepped_at_s = float("-inf")
        self._earlier: ClockNote | None = None

    def continue_from(self, note: ClockNote) -> None:
        """Take over what an earlier run of this broker knew of the time."""
        self._earlier = note

    def now_ms(self) -> int:
        """Return the current time. Whatever deletes by age must use `expiry_time_ms` instead.

        A backward jump of the wall clock takes effect immediately, but a forward jump only after an hour.
        """
        now_s = self._observe()
        return round((now_s + self._earliest_s) * 1000)

    def expiry_time_ms(self, retention_ms: int) -> int:
        """Return the time by which to decide whether data with this retention has expired.

        This is normally the same as `now_ms`. For an hour after startup, or for `retention_ms` if that is
        shorter, it is only a time that has certainly been reached, and may be 0.
        """
        uptime_s = self._clock.monotonic() - self._started_at_s
        is_trusted = uptime_s >= min(TRUSTED_AFTER_S, retention_ms / 1000)
        return self.now_ms() if is_trusted else min(self.now_ms(), self.note().trusted_ms)

    def has_started_behind(self) -> bool:
        """Return whether the clock is behind the time that the last run trusted. That ends within an hour."""
        return self.note().trusted_ms - self.stamp_ms() > STEP_S * 1000

    def note(self) -> ClockNote:
        """Return what the broker knows of the time, for `continue_from` after a restart."""
        now_ms, earlier = self.now_ms(), self._earlier
        uptime_ms = int((self._clock.monotonic() - self._started_at_s) * 1000)
        if uptime_ms >= TRUSTED_AFTER_S * 1000:
            return ClockNote(now_ms, now_ms, 0)
        if earlier is None:
            return ClockNote(0, now_ms, uptime_ms)
        doubted_ms, stood_ms = min(now_ms, earlier.doubted_ms + uptime_ms), earlier.stood_ms + uptime_ms
        if stood_ms >= TRUSTED_AFTER_S * 1000:
            return ClockNote(doubted_ms, now_ms, 0)
        trusted_ms = earlier.trusted_ms + uptime_ms if earlier.trusted_ms else 0
        return ClockNote(trusted_ms, doubted_ms, stood_ms)

    def stamp_ms(self) -> int:
        """Return the timestamp to store with state that expires, such as a tombstone or a producer's last
        batch.

        The state's age is later measured from this timestamp.
        """
        # Unlike `now_ms`, this follows a forward jump of the wall clock immediately. A timestamp from before
        # the jump would later make the state look too old.
        now_s = self._observe()
        is_behind = self._settled_s - self._wall_s > STEP_S
        return round((now_s + (self._settled_s if is_behind else self._wall_s)) * 1000)

    def coordinator_reports(self, time_ms: int) -> None:
        """Record the coordinator's wall-clock time.

        The first report is used to detect whether this broker's clock jumped while the broker was not
        running.
        """
        is_first, self._coordinator_s = self._coordinator_s is None, self._offset_s(time_ms)
        self._observe()
        if not is_first:
            return
        # The wall clock may have been wrong at startup, even if it agrees with the coordinator's by now.
        self._settled_s = self._coordinator_s
        if abs(self._wall_s - self._coordinator_s) > STEP_S:
            self._note_step(self._wall_s - self._coordinator_s, "the coordinator's clock")
            self._earliest_s = min(self._earliest_s, self._coordinator_s)

    def _observe(self) -> float:
        """Compare the wall clock with the monotonic one, and return the latter's time."""
        time_ms, now_s = self._clock.now_ms(), self._clock.monotonic()
        wall_s = time_ms / 1000 - now_s
        if abs(wall_s - self._wall_s) > STEP_S:
            self._note_step(wall_s - self._wall_s, "its previous reading")
        self._wall_s = wall_s
        if now_s - self._stepped_at_s < TRUSTED_AFTER_S:
            self._earliest_s = min(self._earliest_s, wall_s)
            return now_s
        self._earliest_s = wall_s
        # `stamp_ms` ignores a backward jump for as long as the coordinator's clock contradicts that jump.
        supported_s = wall_s if self._coordinator_s is None else min(self._settled_s, self._coordinator_s)
        self._settled_s = supported_s if supported_s - wall_s > STEP_S else wall_s
        return now_s

    def _note_step(self, step_s: float, reference: str) -> None:
        self._stepped_at_s = self._clock.monotonic()
        _logger.warning(
            "the clock is %s by %.0f s compared with %s: retention uses the earlier of the two times "
            "for the next %.0f s",
            "ahead" if step_s > 0 else "behind",
            abs(step_s),
            reference,
            TRUSTED_AFTER_S,
        )

    def _offset_s(self, time_ms: int) -> float:
        return time_ms / 1000 - self._clock.monotonic()
