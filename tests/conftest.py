"""What every test can take for granted of the process that runs it."""

from __future__ import annotations

import gc
import signal
from collections.abc import Generator, Iterator

import pytest
from hypothesis import HealthCheck, settings

SLOW_SUITES = ("tests/simulated/", "tests/integration/", "tests/security/")
REAL_TIME_CONTRACTS = "tests/simulated/contracts/"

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


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "virtual_time: never waits for real time; CI runs it at low priority")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark the tests of the slow suites, before `-m` selects by marks."""
    for item in items:
        if item.nodeid.startswith(SLOW_SUITES):
            item.add_marker("slow")
        if item.nodeid.startswith("tests/simulated/") and not item.nodeid.startswith(REAL_TIME_CONTRACTS):
            item.add_marker("virtual_time")


def pytest_collection_finish() -> None:
    """Modules and collected tests live to the end. Hundreds of tests force a garbage collection, and each
    would scan them for up to a second."""
    gc.collect()
    gc.freeze()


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
