"""A worker with default settings, whose jobs say how it is busy. A byte of input ends one wait."""

import ctypes
import os
import socket
import struct
import sys
from contextlib import suppress
from pathlib import Path

from streamkeep.blocking import QueueConsumer

SO_ATTACH_FILTER = 26
DROP_EVERY_PACKET = ctypes.create_string_buffer(struct.pack("HBBI", 0x06, 0, 0, 0))


def hold_the_gil():
    ctypes.PyDLL(None).read(0, ctypes.create_string_buffer(1), 1)


def own_connections():
    for each in list(Path("/proc/self/fd").iterdir()):
        with suppress(OSError):
            connection = socket.socket(fileno=os.dup(int(each.name)))
            if connection.family != socket.AF_UNIX:
                yield connection


def vanish():
    """Be busy, and then fall as silent as a machine without power."""
    connections = list(own_connections())
    sys.setswitchinterval(1_000)
    print("began", flush=True)
    hold_the_gil()
    for each in connections:
        each.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 0)
        program = struct.pack("HP", 1, ctypes.addressof(DROP_EVERY_PACKET))
        each.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, program)
    hold_the_gil()


def handle(job):
    if job.value == b"busy":
        print("began", flush=True)
        hold_the_gil()
    elif job.value == b"vanish":
        vanish()
    elif job.value == b"fork":
        if os.fork():
            print("began", flush=True)
        os.read(0, 1)
        os._exit(0)


if __name__ == "__main__":
    with QueueConsumer(sys.argv[1], sys.argv[2], queue=sys.argv[2]) as queue:
        queue.run(handle, concurrency=20)
