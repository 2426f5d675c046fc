"""Warnings of the SDK reach who waits, each kind once and what the command tells itself not at all."""

from __future__ import annotations

import logging

import pytest

from streamctl.ui.sdk_log import QUIET_S, Notes, showing_sdk_warnings

STUCK = "records for %s wait: %s"


def record(message: str, *arguments: object, at_s: float = 0.0) -> logging.LogRecord:
    made = logging.LogRecord("streamkeep.producer.sender", logging.WARNING, "", 0, message, arguments, None)
    made.created = at_s
    return made


def test_a_warning_is_a_plain_line_and_less_is_not_shown(capsys: pytest.CaptureFixture[str]) -> None:
    with showing_sdk_warnings(is_debug=False):
        logger = logging.getLogger("streamkeep.producer.sender")
        try:
            raise ValueError("two\nlines")
        except ValueError as error:
            logger.warning(STUCK, "t-0", error, exc_info=True)
        logger.info("no trouble")
    logger.warning("heard by nobody here")
    told = capsys.readouterr().err.splitlines()
    assert told[0] == "records for t-0 wait: two lines"
    assert "no trouble" not in told and not any("Traceback" in line for line in told)


def test_trouble_of_one_kind_is_told_once_until_it_has_been_quiet(capsys: pytest.CaptureFixture[str]) -> None:
    notes = Notes()
    for partition, at_s in ((0, 0.0), (1, 1.0), (0, QUIET_S), (2, 2 * QUIET_S + 1)):
        notes.handle(record(STUCK, partition, "no leader", at_s=at_s))
    notes.handle(record("no quorum"))
    assert capsys.readouterr().err.splitlines() == [
        "records for 0 wait: no leader",
        "records for 2 wait: no leader",
        "no quorum",
    ]


def test_different_warnings_with_one_template_are_all_shown(capsys: pytest.CaptureFixture[str]) -> None:
    with showing_sdk_warnings(is_debug=False):
        for step in ("sums", "visits", "sums"):
            logging.getLogger("streamkeep.streams.runtime.deployment").warning("%s starts empty", step)
    assert capsys.readouterr().err.splitlines() == ["sums starts empty", "visits starts empty"]


def test_a_lasting_warning_is_repeated(capsys: pytest.CaptureFixture[str]) -> None:
    notes = Notes()
    for at_s in range(0, 150, 10):
        notes.handle(record("no quorum", at_s=at_s))
    assert capsys.readouterr().err.splitlines() == ["no quorum"] * 3
