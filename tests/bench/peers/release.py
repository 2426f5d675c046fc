"""The last release of Streamkeep, as a peer. The variable RELEASE names another commit instead."""

import os
import subprocess

from tests.bench.peers.streamkeep import Streamkeep
from tests.support.source import ROOT

RELEASE = os.environ.get("RELEASE") or "7c3a2ed2"
PACKAGES = ("protos", "common", "client", "coordinator", "broker")


def unpack_release(work):
    """Take RELEASE from this repository's history, and return the variables that make Python import it."""
    source = work / f"source-{RELEASE}"
    source.mkdir(parents=True, exist_ok=True)
    archive = subprocess.run(
        ["git", "archive", RELEASE, *PACKAGES], cwd=ROOT, stdout=subprocess.PIPE, check=False
    )
    if archive.returncode:
        raise SystemExit(f"this clone lacks commit {RELEASE}: fetch it, or run a benchmark with PEERS=none")
    subprocess.run(["tar", "-x", "-C", source], input=archive.stdout, check=True)
    return {"PYTHONPATH": os.pathsep.join(str(source / each) for each in PACKAGES)}


class Release(Streamkeep):
    """Three nodes of RELEASE. `variables` select its SDK too."""

    def __init__(self, work):
        self.variables = unpack_release(work)
        super().__init__(work / "release", 3, environment=self.variables)
