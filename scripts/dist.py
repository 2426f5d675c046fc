"""Builds what a release uploads into dist/, and checks it as PyPI would: `make dist`.

Both wheels are built from the source distribution. The manylinux wheel has the compiled converter of Kafka
records, so it fits only this processor type and version of Python. pip takes the pure wheel everywhere else.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
DIST = ROOT / "dist"
MAX_FILE_BYTES = 100 * 2**20
"""PyPI's default limit."""


def build(kind: str, source: Path, folder: Path, *, is_pure: bool = False) -> Path:
    """Build an `sdist` or a `wheel` into a folder that has none yet, and return its path."""
    command = [sys.executable, "-m", "uv", "build", "--quiet", "--no-cache", "--no-create-gitignore"]
    command += [f"--{kind}", "--python", sys.executable, "--out-dir", str(folder), str(source)]
    subprocess.run(command, env=os.environ | {"STREAMKEEP_PURE_PYTHON": str(int(is_pure))}, check=True)
    (built,) = folder.glob("*.whl" if kind == "wheel" else "*.tar.gz")
    return built


def build_manylinux_wheel(sdist: Path, tools: Path) -> None:
    """auditwheel gives the wheel the oldest manylinux tag that its symbols allow."""
    with tempfile.TemporaryDirectory() as scratch:
        wheel = build("wheel", sdist, Path(scratch))
        if wheel.name.endswith("-any.whl"):
            raise SystemExit("the converter was not compiled: install a C compiler and Python's C headers")
        path = {"PATH": f"{tools}{os.pathsep}{os.environ['PATH']}"}  # for patchelf
        command = [tools / "auditwheel", "repair", "--wheel-dir", DIST, wheel]
        subprocess.run(command, env=os.environ | path, check=True)


def check(files: list[Path], tools: Path) -> None:
    subprocess.run([tools / "twine", "check", "--strict", *files], check=True)
    for file in files:
        if "-linux_" in file.name:
            raise SystemExit(f"PyPI refuses the platform tag of {file.name}")
        if file.stat().st_size > MAX_FILE_BYTES:
            raise SystemExit(f"{file.name} exceeds PyPI's limit of {MAX_FILE_BYTES:,} bytes")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tools", type=Path, help="the folder that has auditwheel, patchelf and twine")
    tools = parser.parse_args().tools.absolute()
    if DIST.exists():
        shutil.rmtree(DIST)
    sdist = build("sdist", ROOT, DIST)
    build("wheel", sdist, DIST, is_pure=True)
    if sys.platform == "linux":
        build_manylinux_wheel(sdist, tools)
    else:
        print("the manylinux wheel is built only on Linux")
    check(sorted(DIST.iterdir()), tools)


if __name__ == "__main__":
    main()
