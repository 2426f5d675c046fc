"""Measures the memory of closed windows, with 100,000 keys in every window of a minute.

    python tests/bench/streams/corrections.py [MINUTES]

It fails if the default corrections exceed their budget, or if a late record is neither counted nor kept.
"""

import sys

from streamkeep.streams import App, tumbling
from streamkeep.streams.engine.context import Write
from streamkeep.streams.engine.windows.windowing import CORRECTION_BUDGET_BYTES, FixedWindows
from streamkeep_common.limits import MIB

KEYS = [b"customer-%d" % number for number in range(100_000)]
MINUTE_MS = 60_000


def state_bytes(windows):
    """Return the size of the objects in the step's store and in its index."""
    tables = [windows.store.backend, *windows._stored.values()]
    entries = (each for table in tables for pair in table.items() for each in pair if each is not None)
    # Python's allocator rounds small objects up to 16 bytes.
    return sum(map(sys.getsizeof, tables)) + sum(-(-sys.getsizeof(each) // 16) * 16 for each in entries)


def main(minutes):
    app = App("bench")
    app.stream("clicks", key=str).window(tumbling("1m")).count()
    with app.test() as test:
        run, peak_bytes = test._run, 0
        (windows,) = (each for task in run.tasks.values() for each in task._windows)
        assert isinstance(windows, FixedWindows)
        for minute in range(minutes):
            run.write(Write("clicks", KEYS, [b"1"] * len(KEYS), [minute * MINUTE_MS] * len(KEYS)))
            run.settle()
            run.topics.clear()
            size_bytes, kept = state_bytes(windows), len(windows._stored)
            closed_bytes = size_bytes * (kept - 1) // kept
            peak_bytes = max(peak_bytes, closed_bytes)
            print(f"minute {minute}: {kept - 1} closed windows take {closed_bytes / MIB:.0f} MiB")
        for minute in range(minutes - 1):
            test.send("clicks", b"1", key="customer-0", at=minute * MINUTE_MS)
        too_late = len(test.read("bench.too-late"))
    print(
        f"at most {peak_bytes / MIB:.0f} of {CORRECTION_BUDGET_BYTES // MIB} MiB; {too_late} records too late"
    )
    assert peak_bytes <= CORRECTION_BUDGET_BYTES and too_late == minutes - kept


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 10)
