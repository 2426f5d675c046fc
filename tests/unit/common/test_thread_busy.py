"""A thread's busy time includes its waits for a core, where the system reports them."""

from streamkeep_common import platforms


def test_waits_for_a_core_count_only_if_they_are_reported(tmp_path, monkeypatch):
    statistics = tmp_path / "schedstat"
    monkeypatch.setattr(platforms, "_SCHEDULER_STATISTICS", statistics)
    monkeypatch.setattr(platforms.time, "thread_time", lambda: 2.0)
    assert platforms.thread_busy_s() == 2.0
    statistics.write_text("1999000000 500000000 77\n")
    assert platforms.thread_busy_s() == 2.5
