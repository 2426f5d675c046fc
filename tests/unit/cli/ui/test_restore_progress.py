"""Without a terminal, `streams run` reports a restore, and is quiet while it processes."""

import threading
from types import SimpleNamespace

from streamctl.commands.streams.running import progress_line


def test_only_a_restore_is_logged(monkeypatch, capsys):
    for name in ("commands.streams.running.REPORT_S", "ui.progress.FIRST_LINE_S", "ui.progress.LINE_EVERY_S"):
        monkeypatch.setattr(f"streamctl.{name}", 1e-6)
    restoring, ended = [9, 7, 0], threading.Event()

    def metrics():
        if not restoring:
            ended.set()
        others = dict.fromkeys(("read", "written", "lag", "tasks", "late", "failed", "future"), 0)
        return SimpleNamespace(restoring=restoring.pop(0) if restoring else 0, **others)

    with progress_line(metrics):
        assert ended.wait(60)
    (line,) = capsys.readouterr().err.splitlines()
    assert line.endswith("restoring 7")
