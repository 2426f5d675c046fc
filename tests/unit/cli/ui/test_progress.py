"""Progress is a bar on a terminal, and an occasional line elsewhere."""

from __future__ import annotations

import re

import pytest

from streamctl.ui.progress import bytes_bar, show_progress, status_line

_ESCAPES = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")


def test_the_bar_has_bytes_and_time_left_and_fits_into_40_columns(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("streamctl.ui.progress.is_colourful", lambda _stream: True)
    monkeypatch.setenv("COLUMNS", "40")
    monkeypatch.setenv("FORCE_COLOR", "1")
    monkeypatch.setenv("TERM", "xterm")
    with bytes_bar(3_000_000_000) as advance:
        advance(1_500_000_000)
    drawn = [_ESCAPES.sub("", line) for line in re.split(r"[\r\n]+", capsys.readouterr().err)]
    assert max(map(len, drawn)) <= 40
    assert any("1.5/3.0 GB" in line for line in drawn), drawn
    assert any(re.search(r"--:--|\d+:\d\d", line) for line in drawn), drawn


@pytest.mark.parametrize("total_bytes", [None, 0, 5])
def test_nothing_is_drawn_into_a_pipe_nor_of_an_unknown_size(
    capsys: pytest.CaptureFixture[str], total_bytes: int | None
) -> None:
    with bytes_bar(total_bytes) as advance:
        advance(5)
    assert capsys.readouterr() == ("", "")


@pytest.mark.parametrize(
    ("unit", "step", "total", "first"),
    [
        ("bytes", 2**20, 100 * 2**20, "copying: 10.0 MiB of 100.0 MiB (10 %), 1.0 MiB/s, 90 s left"),
        ("records", 500, 0, "copying: 5,000 records, 500/s"),
        ("records", 0, 7, "copying: 0 of 7 records (0 %)"),
    ],
)
def test_a_pipe_gets_an_occasional_line(monkeypatch, capsys, *, unit, step, total, first):
    second = 0
    monkeypatch.setattr("streamctl.ui.progress.monotonic", lambda: second)
    with show_progress("copying", unit) as report:
        for second in range(80):
            report(second * step, total)
    out, err = capsys.readouterr()
    assert (out, err.splitlines()[0], len(err.splitlines())) == ("", first, 3)


@pytest.mark.parametrize(("is_logged", "expected"), [(True, "at 10\nat 40\n"), (False, "")])
def test_a_status_line_reaches_a_pipe_only_if_it_is_logged(monkeypatch, capsys, is_logged, expected):
    second = 0
    monkeypatch.setattr("streamctl.ui.progress.monotonic", lambda: second)
    with status_line(is_logged=is_logged) as show:
        for second in range(60):
            show(f"at {second}")
    assert capsys.readouterr() == ("", expected)
