"""The last release of Streamkeep, as a peer."""

import os
import subprocess

from tests.bench.peers.streamkeep import Streamkeep
from tests.support.source import ROOT

RELEASE = "fb04c7dc"
PACKAGES = ("protos", "common", "client", "coordinator", "broker")


class Release(Streamkeep):
    """Three nodes of RELEASE, taken from this repository's history. `variables` select its SDK too."""

    def __init__(self, work):
        source = work / f"source-{RELEASE}"
        source.mkdir(parents=True, exist_ok=True)
        archive = subprocess.run(
            ["git", "archive", RELEASE, *PACKAGES], cwd=ROOT, stdout=subprocess.PIPE, check=False
        )
        if archive.returncode:
            raise SystemExit(f"this clone lacks commit {RELEASE}: fetch it, or run with PEERS=none")
        subprocess.run(["tar", "-x", "-C", source], input=archive.stdout, check=True)
        self.variables = {"PYTHONPATH": os.pathsep.join(str(source / each) for each in PACKAGES)}
        super().__init__(work / "release", 3, environment=self.variables)
