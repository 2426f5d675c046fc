"""docs/guides/tiered-storage.md runs as printed, on real processes."""

import pytest

from tests.support.documents import Typist

pytestmark = pytest.mark.process


def test_the_guide_runs_as_printed(tmp_path):
    typist = Typist(tmp_path)
    try:
        said = typist.follow("docs/guides/tiered-storage.md")
    except BaseException:
        typist.shell(".venv/bin/streamctl dev stop")
        raise
    assert "events:0" in said[".venv/bin/streamctl tier status events"]
    assert list(tmp_path.glob("**/bucket/*/*.marker"))
