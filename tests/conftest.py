"""What every test can take for granted of the process that runs it."""

from __future__ import annotations

import atexit
import gc
import os
import re
import signal
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from streamkeep.producer.exit_status import set_exit_status
from tests.ci_plugin import register_recorder
from tests.nightly import nightly_among
from tests.suites import SUITES, has_tests_of

_UNAVOIDABLE = re.compile(r"Python 3\.\d+|a real Kafka|one family only|has no IPv6|empty parameter set")
"""The reasons for skips that remain on Debian 12, as root, after `.ci/install`."""

# No deadline: on a busy machine a slow example says nothing about the code. The suite tries the same inputs
# every time; `make fuzz` looks for new ones.
settings.register_profile(
    "streamkeep",
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
    print_blob=True,
    derandomize=True,
)
settings.register_profile("fuzz", settings.get_profile("streamkeep"), derandomize=False, max_examples=1000)
settings.load_profile("streamkeep")


@pytest.hookimpl(wrapper=True, optionalhook=True)
def pytest_xdist_auto_num_workers() -> Generator[None, int, int]:
    """Tests with real processes wait for a quarter of their time, which one more worker uses."""
    return (yield) + 1


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--suite", choices=list(SUITES), help="collect only this suite of tests/suites.py")
    parser.addoption(
        "--nightly", choices=["skip", "only"], help="what to do with those of tests/nightly.toml"
    )


def pytest_configure(config: pytest.Config) -> None:
    register_recorder(config)
    atexit.unregister(set_exit_status)  # Tests abandon failing producers on purpose.


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if choice := config.getoption("nightly"):
        ids = [each.nodeid for each in items]
        nightly = nightly_among(ids)
        left_out = nightly if choice == "skip" else set(ids) - nightly
        config.hook.pytest_deselected(items=[each for each in items if each.nodeid in left_out])
        items[:] = [each for each in items if each.nodeid not in left_out]


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    suite = config.getoption("suite")
    return True if suite and not has_tests_of(suite, collection_path) else None


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Modules and collected tests live to the end, so the garbage collector scans them only once. Hundreds of
    tests force a collection, and each would take up to a second."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.enable()
        gc.collect()
        gc.freeze()


def fail_if_avoidable(report: pytest.TestReport | pytest.CollectReport) -> None:
    """With REQUIRE_PROGRAMS, fail a test that was skipped for lack of something that can be installed."""
    if report.skipped and os.environ.get("REQUIRE_PROGRAMS") and not hasattr(report, "wasxfail"):
        *_, reason = report.longrepr
        if not _UNAVOIDABLE.search(reason):
            report.outcome, report.longrepr = "failed", f"{reason}; REQUIRE_PROGRAMS allows no such skip"


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    fail_if_avoidable(report := (yield))
    return report


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    fail_if_avoidable(report := (yield))
    return report


@pytest.fixture(autouse=True, scope="session")
def interrupts_arrive() -> None:
    """Also where a shell without job control started the suite in the background: it has SIGINT ignored, by
    all that is started from there, too."""
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.fixture
def hangups_arrive() -> Iterator[None]:
    """Also where nohup started the suite. Not for all tests, so that it outlives its terminal."""
    before = signal.signal(signal.SIGHUP, signal.SIG_DFL)
    yield
    signal.signal(signal.SIGHUP, before)
