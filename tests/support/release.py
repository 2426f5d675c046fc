"""The last release, taken from this repository's history. The variable RELEASE names another commit."""

import os
import subprocess

from tests.support.source import ROOT

LAST_RELEASE, LAST_VERSION = "917166e1", "0.8.0"
LAST_FEATURE_LEVEL = 29
RELEASE = os.environ.get("RELEASE") or LAST_RELEASE
RECORDED = ROOT / "tests/compat" / LAST_VERSION
"""Its names and programs. A deliberate break changes them in the commit that adds its upgrade step."""
PACKAGES = ("protos", "common", "client", "services", "coordinator", "broker", "cli")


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


def unpack_packages(commit, folder):
    """Write those of the product's packages that the commit has into the folder."""
    command = ["git", "ls-tree", "--name-only", commit, *PACKAGES]
    # `unpack` explains a commit that is missing.
    listed = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    return unpack(commit, folder, *listed.stdout.split())
