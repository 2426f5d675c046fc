"""The manifests and units that the page for Celery's users shows."""

import re
import shutil
import subprocess
import sys

import kubernetes_validate
import pytest
import yaml

from tests.support.documents import TIMEOUT_S, blocks

BLOCKS = blocks("docs/guides/from-celery.md")


@pytest.mark.parametrize("name", ["worker.yaml"])
def test_kubernetes_accepts_the_manifest(name):
    (text,) = (each.text for each in BLOCKS if each.title == name)
    assert kubernetes_validate.validate(yaml.safe_load(text), "1.34", strict=True)


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="systemd is not installed")
def test_systemd_accepts_the_units(tmp_path):
    for each in BLOCKS:
        if each.kind == "ini":
            (tmp_path / each.title).write_text(re.sub(r"/opt/\S+/python", sys.executable, each.text))
    command = ["systemd-analyze", "verify", *tmp_path.iterdir()]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert (len(command), done.returncode, "shop-" in done.stderr) == (3, 0, False), done.stderr
