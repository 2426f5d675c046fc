"""Moves the wall clock of running servers ahead by whole days."""

import time
from pathlib import Path

DAY_MS = 86_400_000
LIBFAKETIME = Path(__file__).parents[3] / ".servers" / "libfaketime"

SITECUSTOMIZE = """
import mmap, os, sys, time
with open(os.path.join(os.path.dirname(__file__), "days"), "r+b") as file:
    days, time_ns = mmap.mmap(file.fileno(), 1), time.time_ns
time.time_ns = lambda: time_ns() + days[0] * 86_400 * 10**9
if "streamkeep_broker" in sys.orig_argv:
    from streamkeep_broker.groups import host
    from streamkeep_broker.log import retention_clock
    retention_clock.TRUSTED_AFTER_S = 0  # Otherwise nothing expires for an hour after a jump.
    host.EXPIRY_S = 1
"""


class Calendar:
    """The date of the servers that are started with `python_variables` or `java_variables`."""

    def __init__(self, folder):
        self._folder = folder
        folder.mkdir()
        (folder / "sitecustomize.py").write_text(SITECUSTOMIZE)
        (folder / "days").write_bytes(bytes(1))
        self._day = 0
        self.advance(0)

    def python_variables(self):
        return {"PYTHONPATH": str(self._folder)}

    def java_variables(self):
        (library,) = LIBFAKETIME.rglob("libfaketimeMT.so.1")
        return {
            "LD_PRELOAD": str(library),
            "FAKETIME_TIMESTAMP_FILE": str(self._folder / "faketime"),
            "FAKETIME_CACHE_DURATION": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "FAKETIME_FORCE_MONOTONIC_FIX": "0",  # With that fix, the JVM's timed waits spin.
        }

    def advance(self, days):
        self._day += days
        with (self._folder / "days").open("r+b") as file:
            file.write(bytes([self._day]))
        (self._folder / "next").write_text(f"+{self._day}d\n")
        (self._folder / "next").replace(self._folder / "faketime")

    def time_ms(self, days_ago=0):
        return time.time_ns() // 1_000_000 + (self._day - days_ago) * DAY_MS
