"""`make bench ONLY=instructions`: what small writes cost, in a measure that a busy machine does not change.

Three real brokers, a coordinator and the SDK run in one process, in virtual time, under Callgrind. Each row
is compared with that of another commit on this Python. The kernel, gRPC, cold caches and the garbage
collector are not counted, so watch the system calls too (a reading of the clock may count as one), and
confirm a gain with `make bench ONLY=lockstep`. It needs Linux, valgrind and cc.

A request carries 1 or 16 batches of one record, which gives the cost of a round and of each batch. A figure
is the cheapest of three blocks of four rounds, which leaves out most heartbeats.
"""

import argparse
import heapq
import json
import os
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tests.bench.instructions import baseline, callgrind
from tests.bench.instructions.rows import GROUPS, ROWS
from tests.support.release import PACKAGES, RELEASE, unpack_packages
from tests.support.source import ROOT

ACCEPTED = Path(__file__).with_name("accepted.toml")
TOLERANCE = 1.05
IN_MEMORY = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None


def count(source, library, groups, *, profiles):
    """Run the scene on the packages in `source`, and return the counts of each workload of each group."""
    paths = [source / each for each in PACKAGES if (source / each).exists()]
    variables = {"PATH": os.environ["PATH"], "PYTHONHASHSEED": "0", "STREAMKEEP_PURE_PYTHON": "1"}
    variables["PYTHONPATH"] = os.pathsep.join(map(str, [*paths, ROOT]))
    # Compiling takes several times as long under Callgrind.
    subprocess.run([sys.executable, "-m", "compileall", "-q", *paths], env=variables, check=True)
    with tempfile.TemporaryDirectory(dir=IN_MEMORY) as folder:
        command = [*callgrind.COMMAND, f"--callgrind-out-file={folder}/counts", sys.executable, "-P", "-m"]
        command += ["tests.bench.instructions.scene", folder, library, str(profiles), *groups]
        scene = subprocess.run(command, env=variables, stdout=subprocess.PIPE, check=False)
        if scene.returncode:
            raise SystemExit(f"the scene has failed on {source}")
        (functions, files), counts = json.loads(scene.stdout), defaultdict(dict)
        for number, (group, workload, messages) in enumerate(files, start=1):
            own = counts[group][workload] = callgrind.read_counts(Path(folder, f"counts.{number}"), functions)
            own.update({(role, "system calls", ""): each for role, each in messages.items()})
    return counts


def measure(commits, groups, *, profiles=False):
    """Return the costs of each row for each commit. None stands for this checkout."""
    with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor() as pool:
        callgrind.build_library(library := Path(folder, "meter.so"), profiles=profiles)
        sources = [ROOT if each is None else unpack_packages(each, Path(folder, each)) for each in commits]
        counts = list(pool.map(partial(count, library=library, groups=groups, profiles=profiles), sources))
    return [{name: row.costs(each) for name, row in ROWS.items() if row.group in groups} for each in counts]


def describe(costs):
    return f"{costs['instructions', '']:12,.0f} ({costs['system calls', '']:5.1f})"


def compare(commit, groups):
    """Print each row beside the commit's, and return the ratios."""
    cache, ratios = baseline.path_of(commit, groups), {}
    if cache.exists():
        (ours,), theirs = measure([None], groups), baseline.load(cache)
    else:
        ours, theirs = measure([None, commit], groups)
        baseline.save(cache, theirs)
    print(f"{'instructions (system calls)':27}{'this checkout':>20}{commit:>20}   ratio")
    for name, costs in ours.items():
        ratios[name] = costs["instructions", ""] / theirs[name]["instructions", ""]
        print(f"{name:27}{describe(costs)}{describe(theirs[name])}{ratios[name]:8.3f}")
    return ratios


def check(groups):
    accepted = tomllib.loads(ACCEPTED.read_text())
    ratios, limits = compare(accepted["commit"], groups), accepted["ratios"]
    if dearer := [name for name, ratio in ratios.items() if ratio > limits[name] * TOLERANCE]:
        rows = "\n".join(f"  {name}: {ratios[name]:.3f}, accepted {limits[name]}" for name in dearer)
        raise SystemExit(
            f"these cost more than {TOLERANCE} times what is accepted:\n{rows}\nFind the cause with "
            f"FUNCTIONS=30, or change {ACCEPTED.relative_to(ROOT)} in a commit that says why."
        )


def profile(groups, most):
    (rows,) = measure([None], groups, profiles=True)
    for name, costs in rows.items():
        own = {function: cost for (unit, function), cost in costs.items() if unit == "own"}
        print(f"\n{name}: {sum(costs['calls', each] for each in own):.0f} Python calls")
        print(f"{'own':>9}{'in all':>9}{'calls':>6}")
        for each in heapq.nlargest(most, own, key=own.get):
            print(f"{own[each]:9,.0f}{costs['all', each]:9,.0f}{costs['calls', each]:6.1f}  {each}")


def main():
    parser = argparse.ArgumentParser(prog="make bench ONLY=instructions", description=__doc__)
    parser.add_argument("--rows", nargs="+", choices=GROUPS, default=GROUPS)
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--check", action="store_true", help=f"fail if a row is dearer than in {ACCEPTED.name}")
    mode.add_argument("--functions", type=int, help="list this many of each row's dearest functions")
    mode.add_argument("--peers", default="release", choices=["release", "none"])
    options = parser.parse_args()
    if not (shutil.which("valgrind") and shutil.which("cc")):
        raise SystemExit("the meter needs valgrind, with its headers, and cc")
    if options.check:
        check(options.rows)
    elif options.functions:
        profile(options.rows, options.functions)
    elif options.peers == "release":
        compare(RELEASE, options.rows)
    else:
        print(
            *(f"{name:27}{describe(costs)}" for name, costs in measure([None], options.rows)[0].items()),
            sep="\n",
        )


if __name__ == "__main__":
    main()
