"""`make trial NAME=benchmarks`: benchmarks are run rarely, so a change could break one unnoticed."""

import os
import re
import subprocess
import sys

import pytest

from tests.bench.tiny import SIZES
from tests.support.documents import ROOT


@pytest.mark.parametrize("name", SIZES)
def test_a_benchmark_runs_to_its_end_at_a_tiny_size(name, tmp_path):
    command = [sys.executable, "-m", "tests.bench.tiny", name, tmp_path]
    if "mirroring" in name and os.geteuid():  # It creates network namespaces.
        command[:0] = ["unshare", "--user", "--map-root-user"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout


def test_every_benchmark_has_a_tiny_size():
    modules = set(re.findall(r"-m tests\.(\w+\.\S+)", (ROOT / "tests/bench/benchmarks.mk").read_text()))
    assert modules
    assert modules <= {name.removesuffix(".__main__") for name in SIZES}
