"""The image's entrypoint and variables, without the image, which `make kubernetes TRIALS=container` adds."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.cli.program import Streamctl
from tests.trials.kubernetes import container
from tests.unit.deploy.manifests import DOCKERFILE, image_environment

pytestmark = pytest.mark.process


def test_one_container_serves_every_kind_of_client_through_published_ports(tmp_path):
    probe = ["unshare", "--net", "ip", "link", "add", "one", "type", "veth", "peer", "name", "two"]
    if not shutil.which("nsenter") or subprocess.run(probe, capture_output=True, check=False).returncode:
        pytest.skip("needs root, to create network namespaces")
    environment = Streamctl(tmp_path).environment | image_environment()
    environment["PATH"] = f"{Path(sys.executable).parent}:{environment['PATH']}"
    environment |= {"STREAMKEEP_COMMAND": "dev", "STREAMKEEP_DEV_DATA_DIR": str(tmp_path / "dev")}
    environment["STREAMKEEP_DEV_GATEWAY"] = "true"

    container.check(["sh", str(DOCKERFILE.with_name("entrypoint.sh"))], environment)
