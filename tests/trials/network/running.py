"""Runs a trial in namespaces of its own, prints its findings, and keeps its logs if it fails."""

import asyncio
import logging
import shutil
import signal
import sys
import tempfile
import traceback
from contextlib import closing
from pathlib import Path

from tests.trials.network.machines import isolate


def run_isolated(build, run, *, packages, keep):
    """Await `run(build(folder))`, and return the exit code. `packages` has that of each needed program."""
    isolate(packages)
    sys.stdout.reconfigure(line_buffering=True)
    logging.disable(logging.WARNING)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
    folder = Path(tempfile.mkdtemp(prefix="streamkeep-network-"))
    try:
        with closing(build(folder)) as machines:
            findings = asyncio.run(run(machines))
    except KeyboardInterrupt:
        if not keep:
            shutil.rmtree(folder)
        return 130
    except Exception:
        findings = [traceback.format_exc()]
    for each in findings:
        print(f"FAILED: {each}")
    if findings or keep:
        print(f"The logs are in {folder}")
    else:
        shutil.rmtree(folder)
    return int(bool(findings))
