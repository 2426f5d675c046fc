"""docs/guides/backup.md, as printed, on real processes."""

import json
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from streamctl.shapes import SHAPES
from tests.support.cli.conforming import faults
from tests.support.documents import TIMEOUT_S, Typist

pytestmark = pytest.mark.process

STREAMCTL = str(Path(sys.executable).parent / "streamctl")


class JsonTypist(Typist):
    """Asks every backup command for JSON, and checks its shape."""

    def shell(self, line):
        words = shlex.split(line)
        if words[1:2] != ["backup"]:
            return super().shell(line)
        answer = json.loads(super().shell(f"{line} -o json"))
        assert list(faults(answer, SHAPES[f"backup {words[2]}"])) == []
        return ""


def test_the_guide_undoes_a_deletion_and_restores_a_lost_cluster_from_a_copy(tmp_path):
    typist = JsonTypist(tmp_path)
    try:
        typist.follow("docs/guides/backup.md")
    finally:
        for cluster in ("old", "new"):
            if (tmp_path / cluster).exists():
                stop = [STREAMCTL, "dev", "stop", "--data-dir", cluster]
                subprocess.run(stop, cwd=tmp_path, env=typist.environment(), check=False, timeout=TIMEOUT_S)
