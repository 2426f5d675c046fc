"""Runs the last release's tests of public behavior, unchanged, on today's code: `make released-tests`.

The variable RELEASE names another commit to take the tests from, to which no waiver applies.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

import pytest

from tests.compat.gate.selection import QUICK, RACY, SUITES, differing_files
from tests.compat.gate.waivers import is_within, problems, read_waivers
from tests.support.release import LAST_RELEASE, LAST_VERSION, PACKAGES, RELEASE, unpack
from tests.support.source import ROOT

HERE = Path(__file__).parent
FROM_RELEASE = (
    "tests",
    "docs",
    "examples",
    "Makefile",
    "pyproject.toml",
    "uv.lock",
    "LICENSE",
    "*.md",
    "*.proto",
)
OWN_VARIABLES = ("MAKEFLAGS", "ONLY", "RELEASE", "CHECKOUT", "CI_STEP_FOLDER")
"""The release's tests would take these for their own."""
PRODUCT = (*PACKAGES, "deploy", "scripts")
INSTALLED = (".servers", ".jars", "tests/trials/gateway/node/node_modules")
"""Without these programs, some of the release's tests would be skipped."""
PLUGINS = ("moved_plugin", "outcomes_plugin")


def current_waivers():
    unreleased = (ROOT / "CHANGELOG.md").read_text().partition(f"\n## {LAST_VERSION}\n")[0]
    waivers = read_waivers((HERE / "waivers.toml").read_text(), unreleased)
    if outside := [each.test for each in waivers if not is_within(each.test, SUITES)]:
        raise ValueError(f"these tests are not part of the gate: {', '.join(outside)}")
    return waivers


def lay_out(folder, checkout):
    """Put the release's tests, guides, examples and protos beside the product, whose files some read."""
    # Some of them run the release before theirs, which they take from the history.
    subprocess.run(["git", "clone", "--quiet", "--shared", "--no-checkout", ROOT, folder], check=True)
    ignore = shutil.ignore_patterns("__pycache__", "*.proto")
    for name in PRODUCT:
        if (checkout / name).exists():  # An earlier checkout has no services.
            shutil.copytree(checkout / name, folder / name, ignore=ignore)
    unpack(RELEASE, folder, *FROM_RELEASE)
    shutil.copy(HERE / "package_init.py", folder / "tests/__init__.py")
    for name in INSTALLED:
        if (ROOT / name).exists() and (folder / name).parent.exists():
            (folder / name).symlink_to(ROOT / name)


def install_servers(folder, selection):
    script = folder / "tests/connectors/servers.sh"
    if any(is_within(each, ["tests/connectors"]) for each in selection):
        subprocess.run([script], check=True)
        subprocess.run([script, "mysql"], check=True)


def run_tests(python, folder, selection, workers):
    command = [python, "-m", "pytest", "-q", "--continue-on-collection-errors"]
    for plugin in PLUGINS:
        shutil.copy(HERE / f"{plugin}.py", folder)
        command += ["-p", plugin]
    command += [f"--deselect={each}" for each in RACY]
    command += ["--tb", "short", "-n", workers, "--dist", "worksteal", *selection]
    variables = {name: value for name, value in os.environ.items() if name not in OWN_VARIABLES}
    code = subprocess.run(command, cwd=folder, env=variables, check=False).returncode
    if code not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
        raise SystemExit(f"pytest could not run {' '.join(selection)} of {RELEASE} (status {code})")
    return json.loads((folder / "outcomes.json").read_text())


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.compat.gate", description=__doc__)
    parser.add_argument("only", nargs="*", help="`quick`, or the release's folders, files or tests")
    parser.add_argument("--checkout", type=Path, help="test another checkout's code, after its `make setup`")
    parser.add_argument("--workers", default="auto", help="the number of pytest processes")
    options = parser.parse_args()
    selection = [each.rstrip("/") for each in options.only] or SUITES
    checkout = (options.checkout or ROOT).resolve()
    try:
        waivers = current_waivers() if (RELEASE, checkout) == (LAST_RELEASE, ROOT) else []
    except ValueError as error:
        raise SystemExit(f"{HERE / 'waivers.toml'}: {error}") from None
    with tempfile.TemporaryDirectory(prefix="released-") as name:
        folder = Path(name)
        folder.chmod(0o755)  # Under root, PostgreSQL runs as another user, and may be installed in here.
        lay_out(folder, checkout)
        if selection == ["quick"]:
            selection = differing_files(QUICK, folder, checkout)
        install_servers(folder, selection)
        outcomes = run_tests(checkout / ".venv/bin/python", folder, selection, options.workers)
    found = problems(outcomes, waivers, selection)
    counts = Counter(
        "waived" if outcome == "failed" and any(each.covers(test) for each in waivers) else outcome
        for test, outcome in outcomes.items()
    )
    summary = ", ".join(f"{counts[each]} {each}" for each in ("passed", "failed", "waived", "skipped"))
    print(*found, f"the tests of {RELEASE}: {summary}", sep="\n")
    return int(bool(found))


if __name__ == "__main__":
    sys.exit(main())
