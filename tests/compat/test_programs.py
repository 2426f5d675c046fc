"""Programs and scripts that follow the last release's manual run unchanged."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.compat.write_guides import todays_examples
from tests.support.documents import blocks_in
from tests.support.newcomer import STOP, Newcomer
from tests.support.release import RECORDED

pytestmark = pytest.mark.process

PROGRAMS = RECORDED / "programs"
TODAY = todays_examples()
CHANGED_GUIDES = [
    each for each in sorted(PROGRAMS.glob("guides/*.md")) if each.read_text() != TODAY.get(each.name)
]
"""The tests of today's manual run the examples that have not changed."""


def test_the_released_commands_print_what_they_printed(tmp_path):
    own = {name: value for name, value in os.environ.items() if not name.startswith("STREAM")}
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    done = subprocess.run(
        ["bash", PROGRAMS / "run.sh", PROGRAMS, tmp_path],
        env={**own, "PATH": path},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout


@pytest.mark.parametrize("guide", CHANGED_GUIDES, ids=lambda guide: guide.stem)
def test_the_examples_of_a_released_guide_do_what_it_said(guide, tmp_path):
    newcomer = Newcomer(tmp_path)
    try:
        with newcomer.terminals:
            newcomer.follow_blocks(blocks_in(guide.read_text()), guide.name)
    finally:
        newcomer.shell(STOP)
