"""Programs, scripts and settings files written for an earlier release run unchanged.

With RELEASE=COMMIT they run on that commit's code, which checks a new program against its own release.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.release import PACKAGES, unpack_packages

pytestmark = pytest.mark.process

RELEASES = sorted(script.parents[1] for script in Path(__file__).parent.glob("*/programs/run.sh"))


@pytest.mark.parametrize("release", RELEASES, ids=lambda release: release.name)
def test_what_ran_with_an_earlier_release_runs(release: Path, tmp_path: Path) -> None:
    programs = release / "programs"
    own = {name: value for name, value in os.environ.items() if not name.startswith("STREAM")}
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    if commit := os.environ.get("RELEASE"):
        source = unpack_packages(commit, tmp_path / "source")
        own["PYTHONPATH"] = os.pathsep.join(str(source / each) for each in PACKAGES)
    done = subprocess.run(
        ["bash", programs / "run.sh", programs, tmp_path],
        env={**own, "PATH": path},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout
