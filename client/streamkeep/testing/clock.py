"""The clock of in-process servers."""

from __future__ import annotations

from streamkeep_common.seams.real.clock import RealClock


class TickingClock(RealClock):
    """Shows the time that a test has set, and runs on from there if the test has frozen it. Otherwise no
    retry's backoff would ever pass.
    """

    def __init__(self) -> None:
        self._latest = (0, 0.0)
        """The last reading of the system clock, and when it first appeared."""

    def now_ms(self) -> int:
        now_ms, (latest_ms, since_s) = super().now_ms(), self._latest
        if now_ms == latest_ms:
            return now_ms + int((self.monotonic() - since_s) * 1_000)
        self._latest = now_ms, self.monotonic()
        return now_ms
