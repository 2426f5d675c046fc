"""The guide to the test kit is itself a test suite."""

from __future__ import annotations

import re
from pathlib import Path

from tests.integration.foreign_suite import run_pytest

PAGES = [Path(__file__).parents[2] / "docs" / each / "testing.md" for each in ("guides", "reference")]
PROGRAM = re.compile(r"^```python (\S+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)


def test_the_guide_does_what_it_says(tmp_path: Path) -> None:
    for name, text in PROGRAM.findall("".join(each.read_text() for each in PAGES)):
        (tmp_path / name).write_text(text)
    done = run_pytest(tmp_path)
    assert "8 passed" in done.stdout, done.stdout + done.stderr
