"""The last release of Streamkeep, as a peer. The variable RELEASE names another commit instead."""

import os

from tests.bench.peers.streamkeep import Streamkeep
from tests.support.release import PACKAGES, RELEASE, unpack_packages


def unpack_release(work, commit=RELEASE):
    """Take a commit from this repository's history, and return the variables that make Python import it."""
    source = unpack_packages(commit, work / f"source-{commit}")
    return {"PYTHONPATH": os.pathsep.join(str(source / each) for each in PACKAGES)}


class Release(Streamkeep):
    """Three nodes of RELEASE. `variables` select its SDK too."""

    def __init__(self, work):
        self.variables = unpack_release(work)
        super().__init__(work / "release", 3, environment=self.variables)
