"""Records the failures and the CPU time of a step's tests for scripts/ci_record.py, and repeats failures."""

import json
import os
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

import pytest

FOLDER_VARIABLE = "CI_STEP_FOLDER"


def register_recorder(config):
    # The variable is removed, so that a test which starts pytest itself is neither recorded nor filtered.
    own = os.environ.pop(FOLDER_VARIABLE, None)
    if folder := getattr(config, "workerinput", {}).get(FOLDER_VARIABLE, own):
        config.pluginmanager.register(Recorder(Path(folder)))


def cpu_time_s():
    """Return the CPU time of this process and its descendants, whether they are running or have ended."""
    # Its build for Linux cannot be imported in a run that imitates Windows, which is never recorded.
    import psutil

    times = os.times()
    total_s = time.process_time() + times.children_user + times.children_system
    for child in psutil.Process().children(recursive=True):
        with suppress(psutil.Error):  # It has just ended, and its parent's time will include it.
            total_s += sum(child.cpu_times()[:4])
    return total_s


class Recorder:
    def __init__(self, folder):
        self._folder = folder
        self._failed = set()
        self._cpu_s = Counter()
        self._is_complete = True
        self._file_began_s = None

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node):
        node.workerinput[FOLDER_VARIABLE] = str(self._folder)

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, config, items):
        if not (path := self._folder / "repeat.json").exists():
            return
        wanted = set(json.loads(path.read_text()))
        # If a test has been renamed since, only the whole step can show that it passes.
        if wanted <= {each.nodeid for each in items}:
            config.hook.pytest_deselected(items=[each for each in items if each.nodeid not in wanted])
            items[:] = [each for each in items if each.nodeid in wanted]

    def pytest_collection_finish(self):
        self._file_began_s = cpu_time_s()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_teardown(self, item, nextitem):
        """Listing processes takes milliseconds, so the time is read only after a file's last test."""
        try:
            return (yield)
        finally:
            if nextitem is None or nextitem.path != item.path:
                now_s = cpu_time_s()
                item.user_properties.append(("cpu_s", max(0, now_s - self._file_began_s)))
                self._file_began_s = now_s

    def pytest_collectreport(self, report):
        if report.failed:
            self._is_complete = False

    def pytest_runtest_logreport(self, report):
        if report.failed:
            self._failed.add(report.nodeid)
        if report.when == "teardown":
            self._cpu_s[report.nodeid.partition("::")[0]] += dict(report.user_properties).get("cpu_s", 0)

    def pytest_sessionfinish(self, session, exitstatus):
        if hasattr(session.config, "workerinput"):
            return
        ran_all = self._is_complete and exitstatus == pytest.ExitCode.TESTS_FAILED
        outcome = {"cpu_s": self._cpu_s, "to_repeat": sorted(self._failed) if ran_all else []}
        (self._folder / "outcome.json").write_text(json.dumps(outcome))
