"""A key's expiry fires the wall-clock timers that a live run would have fired, and cancels the rest."""

from dataclasses import dataclass

import pytest

from streamkeep.streams import App, Process

MINUTE_MS = 60_000


@dataclass
class Session(Process):
    again: str = ""

    def on_record(self, delays):
        if delays:
            delay, _, self.again = delays.partition(" ")
            self.wake(delay, clock="wall")

    def on_timer(self):
        yield "fired"
        self.wake(self.again or None, clock="wall")


def times_fired(delays, clicks, *, is_live, restarts, errors="stop", last_key="other"):
    app = App("a", errors=errors)
    app.stream("in", key=str, value=str).process(Session, expire_after="30m").to("out")
    with app.test(now=0 if is_live else "2024-05-07") as test:
        test.send("in", delays, key="k", at=0)
        minutes = 0
        for key, later in [("k", 20)] * clicks + [(last_key, 31)]:
            minutes += later
            if is_live:
                test.advance_clock(f"{later}m")
            if restarts:
                test.restart()
            test.send("in", "", key=key, at=minutes * MINUTE_MS)
        test.advance_clock("48h")
        return len(test.read("out"))


@pytest.mark.parametrize("options", [{}, {"errors": "skip", "last_key": "k"}], ids=["stop", "skip"])
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    ("delay", "clicks", "fired"),
    [("3s", 0, 1), ("30m", 0, 1), ("45m", 0, 0), ("24h", 0, 0), ("45m", 1, 1), ("2h", 2, 0), ("2h", 5, 1)],
)
def test_a_backlog_fires_the_same_timers_as_a_live_run(delay, clicks, fired, restarts, options):
    for is_live in (False, True):
        assert times_fired(delay, clicks, is_live=is_live, restarts=restarts, **options) == fired


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("delays", ["20m 20m", "3s 24h"])
def test_a_timer_that_a_timer_has_set_does_not_fire_early(delays, restarts):
    assert times_fired(delays, 0, is_live=True, restarts=restarts) == 1
