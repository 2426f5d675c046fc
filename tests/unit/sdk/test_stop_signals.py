"""A bounded run in another thread counts as signalled only if the program's handler has run."""

import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from streamkeep._program.stop_signals import StopCause
from tests.support.own_signals import own_handler


def was_signalled(cause):
    def run():
        with cause.watching(is_bounded=True) as verdict:
            return verdict()

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(run).result()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
@pytest.mark.parametrize("is_signalled", [False, True])
def test_a_stop_is_a_signal_only_if_one_came_and_the_handler_is_restored(number, is_signalled):
    calls = []
    with own_handler(lambda: calls.append(number), number):
        handler, causes = signal.getsignal(number), [StopCause(), StopCause()]
        if is_signalled:
            signal.raise_signal(number)
        for cause in causes * 2:  # `stop`, and then `close`
            cause.note_stop()
        assert list(map(was_signalled, causes)) == [is_signalled] * 2
        assert (signal.getsignal(number), len(calls)) == (handler, is_signalled)
