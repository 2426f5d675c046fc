"""The secrets of the production overlay, made as users without cert-manager make them."""

import atexit
import shutil
import subprocess
import tempfile
from functools import cache
from pathlib import Path

SCRIPT = Path(__file__).parents[3] / "deploy" / "k8s" / "make-certificates.sh"


@cache
def folder():
    made = Path(tempfile.mkdtemp(prefix="streamkeep-certificates-"))
    atexit.register(shutil.rmtree, made)
    return made


def issue(cluster):
    command = cluster.kubernetes.command(str(SCRIPT), str(folder()))
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def trusting():
    """Flags of streamctl."""
    return ["--ca-file", str(folder() / "ca.crt"), "--server-name", "streamkeep"]


def as_admin():
    return [
        *trusting(),
        "--certificate-file",
        str(folder() / "admin.crt"),
        "--key-file",
        str(folder() / "admin.key"),
    ]
