"""The gate fails for a released test that fails, unless a valid waiver names it, and for a stale waiver."""

import sys
from pathlib import Path

import pytest

from tests.compat.gate.__main__ import current_waivers, run_tests
from tests.compat.gate.selection import QUICK, SUITES, differing_files
from tests.compat.gate.waivers import REASONS, Waiver, problems, read_waivers
from tests.support.release import LAST_RELEASE, unpack

OUTCOMES = {"t/a.py::one[1]": "failed", "t/a.py::two": "passed", "t/b.py": "failed"}
SUITE = """
import pytest

@pytest.fixture
def leaking():
    yield
    raise OSError

def test_passes(): pass
def test_fails(): assert 1 == 2
def test_fails_afterwards(leaking): pass
"""
OLD_PATHS = """
def test_paths(monkeypatch):
    import moved_plugin

    moved_plugin.MOVED["streamkeep.relay"] = "streamkeep_services.gateway.relay"
    from streamkeep_services.gateway.relay import budget

    monkeypatch.setattr("streamkeep.relay.budget.MAX_TAILS", -1)
    assert budget.MAX_TAILS == -1
"""


def judged(*waived, outcomes=OUTCOMES):
    return problems(outcomes, [Waiver(each, "private-name", "") for each in waived], ["t"])


def test_a_failure_needs_a_waiver():
    assert judged() == ["BROKEN t/a.py::one[1]", "BROKEN t/b.py"]
    assert judged("t/a.py::one[1]", "t/b.py") == judged("t/a.py::one", "t/b.py") == []


@pytest.mark.parametrize("test", ["t/a.py::two", "t/a.py::gone", "t/a.py", "t/gone.py::one"])
def test_a_waiver_that_is_not_needed_fails(test):
    assert judged("t/a.py::one", "t/b.py", test) == [f"WAIVER NOT NEEDED {test}"]


def test_a_waiver_does_not_cover_parameters_that_pass():
    outcomes = OUTCOMES | {"t/a.py::one[2]": "passed"}
    assert judged("t/a.py::one", "t/b.py", outcomes=outcomes) == ["WAIVER NOT NEEDED t/a.py::one"]


def test_a_waiver_outside_the_selection_is_not_judged():
    assert judged("t/a.py::one", "t/b.py", "two/a.py::one") == []


def test_a_run_without_tests_fails():
    assert judged(outcomes={"t/a.py::one": "skipped"}) == ["NO TEST RAN"]


@pytest.mark.parametrize(
    ("lines", "refusal"),
    [
        ("", "a waiver has"),
        ("reason = 'flaky'", "must be one of"),
        ("reason = 'wrong-result'", "changelog"),
        ("reason = 'wrong-result'\nchangelog = 'sinks'", "changelog"),
    ],
)
def test_a_waiver_without_a_valid_reason_is_refused(lines, refusal):
    with pytest.raises(ValueError, match=refusal):
        read_waivers(f"[[waiver]]\ntest = 't'\nwhy = 'w'\n{lines}", "Timers fire on time.")


def test_the_listed_waivers_are_valid():
    assert {each.reason for each in current_waivers()} <= set(REASONS)


@pytest.mark.process
@pytest.mark.parametrize("workers", ["0", "1"])
def test_failures_of_imports_and_teardowns_count(tmp_path, workers):
    (tmp_path / "test_a.py").write_text(SUITE)
    (tmp_path / "test_b.py").write_text("import a_moved_module")
    assert run_tests(sys.executable, tmp_path, ["."], workers) == {
        "test_a.py::test_passes": "passed",
        "test_a.py::test_fails": "failed",
        "test_a.py::test_fails_afterwards": "failed",
        "test_b.py": "failed",
    }


@pytest.mark.process
def test_a_released_test_finds_moved_modules_at_their_old_paths(tmp_path):
    (tmp_path / "test_a.py").write_text(OLD_PATHS)
    assert run_tests(sys.executable, tmp_path, ["."], "0") == {"test_a.py::test_paths": "passed"}


def test_a_clone_without_the_release_is_told_what_to_do(tmp_path):
    with pytest.raises(SystemExit, match="git fetch --unshallow"):
        unpack("0" * 8, tmp_path)


def test_the_last_release_has_every_path_of_the_gate(tmp_path):
    unpack(LAST_RELEASE, tmp_path, "tests")
    assert [each for each in (*SUITES, *QUICK) if not (tmp_path / each).exists()] == []


@pytest.mark.parametrize("change", [Path.unlink, lambda path: path.write_text("edited")])
@pytest.mark.parametrize(
    ("changed", "expected"), [("t/test_a.py", "ac"), ("t/table.py", "abc"), ("t/test_c.py", "c")]
)
def test_a_released_file_is_left_out_only_if_todays_suite_repeats_it(tmp_path, change, changed, expected):
    files = {"test_a.py": "", "test_b.py": "", "test_c.py": "run('examples/shop.py')", "table.py": ""}
    release, today = tmp_path / "release", tmp_path / "today"
    for root in (release, today):
        (root / "t").mkdir(parents=True)
        for name, text in files.items():
            (root / "t" / name).write_text(text)
    change(today / changed)
    assert differing_files(["t"], release, today) == [f"t/test_{each}.py" for each in expected]
