"""Output topics that a function chooses, and timers by the wall clock."""

from dataclasses import dataclass

import pytest

from streamkeep.streams import App, Process, tumbling


def test_each_record_goes_to_the_topic_that_is_chosen_for_it():
    app = App("a", errors="dead")
    values = app.stream("in", key=str, value=str)
    values.count()
    values.to(lambda text: None if text == "none" else text)
    refused = ["none", "no topic", "in", "dead", "a.about", "a.in.count.state", "__offsets"]
    with app.test() as test:
        for text in ("red", "blue", "red", *refused):
            test.send("in", text, key="k")
        assert (test.read("red"), test.read("blue"), test.read("green")) == (
            [("k", "red")] * 2,
            [("k", "blue")],
            [],
        )
        assert [text for _, text in test.read("dead")] == refused
    assert "to → (chosen for each record)" in app.describe()
    assert '("to")' in app.describe("mermaid")


def test_a_table_has_one_output_topic():
    with pytest.raises(TypeError, match="changes"):
        App("a").stream("in").count().to(str)


@dataclass
class Reminder(Process):
    left: int = 0

    def on_record(self, command):
        self.left = 3
        self.wake(None if command == "cancel" else "1m", clock="event" if command == "event" else "wall")

    def on_timer(self):
        self.left -= 1
        yield self.now_ms
        if self.left:
            self.wake("1m", clock="wall")


def reminders(**options):
    app = App("a", **options)
    app.stream("in", key=str, value=str).process(Reminder).to("out")
    return app


@pytest.mark.parametrize("errors", ["stop", "skip"])
@pytest.mark.parametrize("now", [None, 5_000_000])
def test_a_wall_clock_timer_ignores_event_time_and_survives_a_restart(errors, now):
    with reminders(errors=errors).test(now=now) as test:
        test.send("in", "wall", key="k")
        test.send("in", "cancel", key="other", at=4_000_000)
        test.advance_clock("59s")
        test.restart()
        test.end()
        assert test.read("out") == []
        test.advance_clock("1h")
        expected = [(now or 4_000_000) + minutes * 60_000 for minutes in (1, 2, 3)]
        assert [(each.value, each.timestamp_ms) for each in test.records("out")] == list(
            zip(expected, expected, strict=True)
        )


@pytest.mark.parametrize("command", ["cancel", "event"])
def test_a_wall_clock_timer_is_replaced_like_any_other(command):
    with reminders().test() as test:
        test.send("in", "wall", key="k")
        test.send("in", command, key="k")
        test.advance_clock("1h")
        assert test.read("out") == []
        test.advance("1m")
        assert len(test.read("out")) == (command == "event")


@pytest.mark.parametrize("errors", ["stop", "skip"])
@pytest.mark.parametrize("next_key", ["k", "other"])
def test_a_wall_clock_timer_fires_once_before_its_key_expires(errors, next_key):
    app = App("a", errors=errors)
    app.stream("in", key=str, value=str).process(Reminder, expire_after="1m").to("out")
    with app.test(now=10_000) as test:
        test.send("in", "wall", key="k")
        test.restart()
        test.send("in", "cancel", key=next_key, at=61_000)
        assert test.read("out") == [("k", 10_000)]
        test.advance_clock("1h")
        assert test.read("out") == [("k", 10_000)]


def test_without_a_start_time_a_window_accepts_the_results_of_wall_clock_timers():
    app = App("a")
    app.stream("in", key=str, value=str).process(Reminder).window(tumbling("1h"), grace="0s").count().to(
        "out"
    )
    with app.test() as test:
        test.send("in", "wall", key="k", at="2024-05-06T09:10")
        test.advance("2h")
        assert ([each["value"] for _, each in test.read("out")], test.metrics.late) == ([3], 0)
