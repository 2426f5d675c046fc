"""The one drill that CI runs."""

import os
import subprocess
import sys

import pytest

from tests.support.source import ROOT


@pytest.mark.process
@pytest.mark.timeout(900)
def test_the_shop_survives_a_short_walk(tmp_path):
    walk = ["--steps", "undelete", "--seed", "2", "--brokers", "1"]
    done = subprocess.run(
        [sys.executable, "-m", "tests.trials.drills", *walk],
        cwd=ROOT,
        env=os.environ | {"TMPDIR": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
