"""Installs a handler of SIGTERM as a user's program would, without the SDK's knowledge."""

import signal
from contextlib import contextmanager


@contextmanager
def own_handler(on_signal, number=signal.SIGTERM):
    """Make the signal call `on_signal` during the block. With None, it has its default action."""
    handler = signal.SIG_DFL if on_signal is None else lambda *_: on_signal()
    earlier = signal.signal(number, handler)
    try:
        yield
    finally:
        signal.signal(number, earlier)
