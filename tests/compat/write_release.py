"""Records this build for the tests in this folder: `python -m tests.compat.write_release 0.9.0`.

It writes the names, the protos, the guides' examples and the data of several clusters, and takes over the
programs of the last release. Servers are killed, so the data is what a crash leaves.
"""

import argparse
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support.release import RECORDED

HERE = Path(__file__).parent
WRITERS = (
    "write_names",
    "write_guides",
    "write_data",
    "write_state",
    "write_two_clusters",
    "write_tier",
    "write_history",
    "write_deletions",
)


def record(release):
    """The folder appears only if every writer succeeds."""
    with tempfile.TemporaryDirectory() as name:
        draft = Path(name) / release.name
        ignore = shutil.ignore_patterns("__pycache__", "guides")
        shutil.copytree(RECORDED / "programs", draft / "programs", ignore=ignore)
        for writer in WRITERS:
            subprocess.run(
                [sys.executable, "-m", f"tests.compat.{writer}", draft], cwd=HERE.parents[1], check=True
            )
        shutil.copytree(draft, release)


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.compat.write_release", description=__doc__)
    parser.add_argument("version", help="the name of the new folder in tests/compat")
    release = HERE / parser.parse_args().version
    if release.exists():
        parser.error(f"{release} exists, and a release's data never changes")
    record(release)
    print(f"recorded {release}")


if __name__ == "__main__":
    main()
