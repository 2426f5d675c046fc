"""The last release, taken from this repository's history. The variable RELEASE names another commit."""

import os
import subprocess

from tests.support.source import ROOT

LAST_RELEASE, LAST_VERSION = "82b07804", "0.4.0"
RELEASE = os.environ.get("RELEASE") or LAST_RELEASE


def unpack(commit, folder, *paths):
    """Write the given paths of a commit, or all of them, into the folder."""
    archive = subprocess.run(["git", "archive", commit, *paths], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        raise SystemExit(
            f"cannot read commit {commit} from this clone's history ({archive.stderr.decode().strip()}). "
            "Use a full clone, or run `git fetch --unshallow` in a shallow one."
        )
    folder.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
    return folder
