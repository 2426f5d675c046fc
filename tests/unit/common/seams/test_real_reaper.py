"""A program's children do not outlive it."""

import subprocess
import sys

import pytest

PROGRAM = """
import os, subprocess, sys
from streamkeep_common.seams.real.reaper import Reaper

reaper = Reaper()
reaper.add(subprocess.Popen(["sleep", "90"], start_new_session=sys.argv[1] == "True").pid)
os._exit(0)
"""


@pytest.mark.parametrize("leads_group", [True, False])
def test_a_child_dies_with_its_parent_even_before_it_leads_a_group(leads_group):
    # The output ends only once the child, which shares it, is gone.
    command = [sys.executable, "-c", PROGRAM, str(leads_group)]
    assert subprocess.run(command, stdout=subprocess.PIPE, timeout=60, check=True).stdout == b""
