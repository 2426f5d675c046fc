"""Records that were combined before anyone knew that they were too late are kept as their aggregate."""

from streamkeep.streams import App, hopping
from tests.unit.streams.test_late_records import DAY, send, stay_silent


def test_each_late_aggregate_names_its_window():
    app = App("a")
    stream = app.stream("in", key=str, value=str).key_by(lambda _: "all")
    stream.window(hopping("2h", "1h")).count().to_rows("out", key="till")
    with app.test(partitions=2) as test:
        send(test, 9 * DAY, key="a")
        stay_silent(test, 10)
        send(test, DAY, key="d")
        hour = DAY // 24
        assert sorted((it["start_ms"], it["end_ms"], it["value"]) for _, it in test.read("a.too-late")) == [
            (DAY - hour, DAY + hour, 1),
            (DAY, DAY + 2 * hour, 1),
        ]
