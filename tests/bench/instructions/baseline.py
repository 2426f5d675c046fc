"""Keeps a commit's counts in the user's cache directory, so that a fresh clone finds them too."""

import hashlib
import json
import os
import platform
import re
import subprocess
import sys
from importlib.metadata import distributions
from pathlib import Path

from tests.support.source import ROOT

UNITS = ("instructions", "system calls")


def path_of(commit, groups):
    """Return a path that changes with everything that the counts depend on."""
    inputs = [
        _output("git", "rev-parse", commit),
        _output("valgrind", "--version"),
        sorted(groups),
        (sys.version, platform.libc_ver()),
        # Libraries choose their routines by the processor's features.
        re.findall(r"^(?:flags|Features).*", Path("/proc/cpuinfo").read_text(), re.M)[:1],
        sorted({(each.name, each.version) for each in distributions() if each.name != "streamkeep"}),
        [each.read_text() for each in _sources_of_the_scene()],
    ]
    folder = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "streamkeep", "instructions")
    return folder / f"{hashlib.sha256(json.dumps(inputs).encode()).hexdigest()}.json"


def load(path):
    rows = json.loads(path.read_text())
    return {name: {(unit, ""): costs[unit] for unit in UNITS} for name, costs in rows.items()}


def save(path, rows):
    totals = {name: {unit: costs[unit, ""] for unit in UNITS} for name, costs in rows.items()}
    draft = path.with_suffix(f".{os.getpid()}")
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        draft.write_text(json.dumps(totals))
        draft.replace(path)
    except OSError as error:
        print(f"the next run will count this commit again: {error}", file=sys.stderr)


def _sources_of_the_scene():
    """Return this folder's modules, and the test helpers that they import, directly or not."""
    found = sorted(Path(__file__).parent.glob("*.py"))
    for source in found:
        for module in re.findall(r"^from (tests\.[\w.]+) import", source.read_text(), re.M):
            path = ROOT / module.replace(".", "/")
            files = sorted(path.glob("*.py")) if path.is_dir() else [path.with_suffix(".py")]
            found += [each for each in files if each not in found]
    return found


def _output(*command):
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout
