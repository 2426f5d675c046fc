"""Benchmarks are run rarely, so a change can break one unnoticed."""

import subprocess
import sys

import pytest

from tests.bench.tiny import COSTLY, NAMES
from tests.support.documents import ROOT

pytestmark = pytest.mark.process


@pytest.mark.parametrize("name", [name for name in NAMES if name not in COSTLY])
def test_a_benchmark_runs_to_its_end_at_a_tiny_size(name, tmp_path):
    command = [sys.executable, "-m", "tests.bench.tiny", name, tmp_path]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout
