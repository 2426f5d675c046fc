"""Records this build for the tests in this folder: `python -m tests.compat.write_release 0.2.0`.

It writes the names, the protos and the data of several clusters, and keeps the programs that use them: those
of earlier releases and those in `unreleased/`. Servers are killed, so the data is what a crash leaves.
"""

import argparse
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = Path(__file__).parent
WRITERS = ("write_names", "write_data", "write_state", "write_two_clusters", "write_tier", "write_history")
PROGRAMS = ("level-10/programs", "unreleased")


def record(release):
    """The folder appears only if every writer succeeds."""
    with tempfile.TemporaryDirectory() as name:
        draft = Path(name) / release.name
        for programs in PROGRAMS:
            ignore = shutil.ignore_patterns("__pycache__")
            shutil.copytree(HERE / programs, draft / "programs", ignore=ignore, dirs_exist_ok=True)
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
        parser.error(f"{release} exists, and a recorded release never changes")
    record(release)
    print(f"recorded {release}")


if __name__ == "__main__":
    main()
