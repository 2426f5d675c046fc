"""Long operations on gigabytes, with real processes and default settings: `make trial NAME=size`.

Each part starts its own clusters, at a tenth of the size and then at full size. It fails if an operation
fails, a record is lost or changed, a small write beside it fails, or an administrative command exceeds its
memory. A missed target for time is only printed. The trial tests the checkout whose Python runs it.
"""

import argparse
import asyncio
import itertools
import logging
import os
import shutil
import sys
import tempfile
import traceback
from pathlib import Path

from tests.trials.size import applications, buckets, growing, mirrors, replicas, report
from tests.trials.size.trial import Trial

PARTS = {
    "moves": (replicas.moves, 20),
    "grow": (growing.grow, 7),
    "restarts": (replicas.restarts, 11),
    "backup": (buckets.backup, 14),
    "replay": (buckets.replay, 7),
    "mirror": (mirrors.mirror, 7),
    "compacted": (mirrors.compacted, 8),
    "streams": (applications.streams, 3),
    "queue": (applications.queue, 2),
}
"""Each part, and the GB of disk that it needs at full size."""
RESERVE_GB = 4
"""For the journals, and for the space that brokers keep free."""


def run_part(name, scale):
    """Return the finished trial, or None if it failed."""
    print(f"\n{name} at scale {scale:g}; load average {os.getloadavg()[0]:.1f}", flush=True)
    trial = Trial(Path(tempfile.mkdtemp(prefix=f"streamkeep-size-{name}-")), scale)
    logging.basicConfig(filename=trial.folder / "clients.log", format="%(asctime)s %(message)s", force=True)
    try:
        asyncio.run(PARTS[name][0](trial))
        report.check_memory(trial.usages)
    except Exception:
        traceback.print_exc()
        print(f"FAILED: the logs and the transcript are in {trial.folder}", flush=True)
        return None
    finally:
        for data in list(trial.folder.glob("*/*/")):
            shutil.rmtree(data)
    shutil.rmtree(trial.folder)
    return trial


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", nargs="+", choices=PARTS, default=list(PARTS))
    parser.add_argument("--scale", nargs="+", type=float, default=[0.1, 1])
    arguments = parser.parse_args([word for each in sys.argv[1:] for word in each.split(",")])
    if not all(each >= 0.01 for each in arguments.scale):
        parser.error("the smallest scale is 0.01")
    return arguments.only, sorted(set(arguments.scale))


def main():
    names, scales = parse_arguments()
    needed_gb = max(PARTS[name][1] for name in names) * scales[-1] + RESERVE_GB
    free_gb = shutil.disk_usage(tempfile.gettempdir()).free / 1e9
    if free_gb < needed_gb:
        sys.exit(f"{tempfile.gettempdir()} has {free_gb:.0f} GB free, not {needed_gb:.0f}; set TMPDIR")
    for variable in [each for each in os.environ if each.startswith(("STREAMKEEP_", "STREAMCTL_", "XDG_"))]:
        del os.environ[variable]
    print(report.HEADING)
    failed = []
    for name in names:
        trials = [run_part(name, scale) for scale in scales]
        if not all(trials):
            failed.append(name)
        for smaller, larger in itertools.pairwise(filter(None, trials)):
            report.print_growth(smaller, larger)
    print(f"\nFAILED: {', '.join(failed)}" if failed else f"\npassed: {', '.join(names)}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
