"""The clock by which a broker expires records, tombstones, producers, offsets and transactional ids.

A wall clock that is briefly wrong must not cause deletions. A jump of the wall clock is detected by comparing
it with the monotonic clock or, at startup, with the coordinator's clock. For an hour after a jump, either the
old or the new time may be right. The age of data is then measured against the earlier time, and new state is
stamped with the later one, so that nothing expires too soon.
"""

from __future__ import annotations

import logging

from streamkeep_common.seams import Clock

STEP_S = 60.0
"""Two clocks that differ by more than this indicate a clock jump rather than normal drift."""
TRUSTED_AFTER_S = 3_600.0

_logger = logging.getLogger(__name__)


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

    def now_ms(self) -> int:
        """Return the current time for deciding whether data has expired.

        A backward jump of the wall clock takes effect immediately, but a forward jump only after an hour.
        """
        now_s = self._observe()
        return round((now_s + self._earliest_s) * 1000)

    def expiry_time_ms(self, retention_ms: int) -> int:
        """Return the time by which to decide whether producer ids or committed offsets have expired.

        This is normally the same as `now_ms`. For an hour after startup, or for `retention_ms` if that is
        shorter, it is 0 so that nothing expires, in case every clock in the cluster started out wrong.
        """
        uptime_s = self._clock.monotonic() - self._started_at_s
        return self.now_ms() if uptime_s >= min(TRUSTED_AFTER_S, retention_ms / 1000) else 0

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
