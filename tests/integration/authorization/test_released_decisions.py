"""Random ACLs decide every request as the servers of release 0.3.0 do. SEEDS is the number of sets."""

import json
import os
import shutil
import subprocess
import sys

import pytest

from tests.support.release import unpack
from tests.support.source import ROOT

pytestmark = pytest.mark.process

RELEASE, ITS_LEVEL = "ad8a028b", 16
PACKAGES = ("protos", "common", "client", "broker", "coordinator", "cli")


def decided_by(root, folder):
    command = [
        sys.executable,
        "-m",
        "tests.integration.authorization.decisions",
        folder,
        os.environ.get("SEEDS", "12"),
    ]
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(str(root / each) for each in PACKAGES)}
    found = json.loads(subprocess.check_output(command, cwd=root, env=environment))
    assert found["code"].startswith(str(root)) and (root == ROOT or found["level"] == ITS_LEVEL)
    return {name: each for name, each in found["decisions"].items() if not name.startswith("AlterQueue ")}


def test_only_the_right_to_change_a_queue_differs(tmp_path_factory):
    try:
        release = unpack(RELEASE, tmp_path_factory.mktemp("release"))
    except SystemExit as error:
        pytest.skip(str(error))
    for name in ("authorization", "security"):  # The release has them directly in tests/.
        (release / "tests/integration" / name).symlink_to(release / "tests" / name)
    for name in ("decisions.py", "random_rules.py"):
        shutil.copy(
            ROOT / "tests/integration/authorization" / name, release / "tests/integration/authorization"
        )
    then, now = (decided_by(each, tmp_path_factory.mktemp("cluster")) for each in (release, ROOT))

    assert {name: (each, now[name]) for name, each in then.items() if each != now[name]} == {}
    for request in ("AlterTopicSettings ", "DescribeConfigs kafka 2", "AlterConfigs kafka 4"):
        assert {bool(each) for name, each in then.items() if name.startswith(request)} == {True, False}
