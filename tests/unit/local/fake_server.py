"""Stands in for a server process: says that it is ready, as the real ones do, and behaves as told.

`python fake_server.py ADDRESS [mute|deaf]`: it ends with a last word in its log instead of becoming ready
if it cannot listen, or is mute; deaf does not listen to SIGTERM.

Other behaviours delay the start: busy computes in a thread until it gets SIGUSR1, idle only wakes up now and
then, hung sleeps for ever, and paused stops itself.
"""

from __future__ import annotations

import json
import signal
import socket
import sys
import threading
import time
from typing import NoReturn


def fail(error: str) -> NoReturn:
    print(json.dumps({"event": "cannot start", "error": error}), file=sys.stderr)
    raise SystemExit(1)


def compute(until: threading.Event) -> None:
    while not until.is_set():
        pass


def delay(behaviour: str) -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR1})
    print("recovering", file=sys.stderr)
    if behaviour == "busy":
        threading.Thread(target=compute, args=[done := threading.Event()]).start()
        signal.sigwait({signal.SIGUSR1})
        done.set()
    elif behaviour == "paused":
        signal.raise_signal(signal.SIGSTOP)
    elif behaviour == "hung":
        signal.pause()
    while behaviour == "idle":
        time.sleep(0.1)


def main(address: str, behaviour: str = "") -> None:
    if behaviour == "mute":
        fail("the directory is locked")
    if behaviour in ("busy", "idle", "hung", "paused"):
        delay(behaviour)
    host, _, port = address.rpartition(":")
    with socket.socket() as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            listener.bind((host, int(port)))
        except OSError as error:
            fail(str(error))
        listener.listen()
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
        print(json.dumps({"ready": "broker", "id": 1, "address": address, "metrics": ""}), flush=True)
        if behaviour == "deaf":
            signal.sigwait({signal.SIGUSR1})
        signal.sigwait({signal.SIGTERM})


if __name__ == "__main__":
    main(*sys.argv[1:])
