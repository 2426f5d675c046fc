"""What the trial's client programs have in common.

    PROGRAM BOOTSTRAP CERTIFICATES GROUP,... TRANSACTIONAL_ID,... [QUEUE,...]

A program prints `ACTIVITY LANE ITEM` for everything that succeeds (see `history.py`), and errors to stderr.
Its settings are the defaults, but for TLS, idempotence, isolation and manual commits.
"""

import os
import sys

from tests.trials.network.history import VALUE_BYTES


def report(activity, lane, item="-"):
    os.write(1, f"{activity} {lane} {item}\n".encode())


def complain(lane, error):
    print(f"{lane}: {error!r}", file=sys.stderr, flush=True)


def value_of(item):
    return f"{item} {os.urandom(VALUE_BYTES // 2).hex()}".encode()


def item_of(value):
    return value.partition(b" ")[0].decode()
