"""Two network namespaces, joined by TUN devices and a process that delays the packets between them.

A TCP proxy would end each connection near its sender, and so hide the windows that limit TCP over a distance.
The relay passes IP packets instead. The devices have an MTU of 1,500, and offload segmentation like a network
card, so that the relay handles one large packet instead of up to 44 small ones.

The namespaces have no names, and no route to the rest of the machine. The kernel removes them, with their
devices, when their last process ends.
"""

import ctypes
import fcntl
import os
import select
import struct
import subprocess
import sys
import time
from collections import deque
from contextlib import contextmanager, suppress

NEAR_HOST, FAR_HOST = "10.77.0.1", "10.77.0.2"
DEVICE, DEVICE_QUEUE = "relay0", 20_000
CLONE_NEWNET = 0x40000000
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TUN, IFF_NO_PI, IFF_VNET_HDR = 0x1, 0x1000, 0x4000
TUN_F_CSUM, TUN_F_TSO4 = 0x1, 0x2
MAX_PACKET_BYTES = 66_000
PACKETS_AT_A_TIME = 64

_libc = ctypes.CDLL(None, use_errno=True)


class Distance:
    """Moves the calling thread into the near namespace. Create it before any other thread or socket."""

    def __init__(self):
        self._far, far_device = _new_namespace(FAR_HOST, NEAR_HOST)
        self._near, near_device = _new_namespace(NEAR_HOST, FAR_HOST)
        devices = (near_device, far_device)
        command = [sys.executable, __file__, *map(str, devices)]
        self._relay = subprocess.Popen(
            command, stdin=subprocess.PIPE, pass_fds=devices, start_new_session=True
        )
        for each in devices:
            os.close(each)

    def set_round_trip(self, seconds):
        os.write(self._relay.stdin.fileno(), f"{seconds / 2}\n".encode())

    @contextmanager
    def far(self):
        """Put the processes and sockets that this thread creates during the block into the far namespace."""
        _check(_libc.setns(self._far, CLONE_NEWNET))
        try:
            yield
        finally:
            _check(_libc.setns(self._near, CLONE_NEWNET))

    def close(self):
        self._relay.communicate()
        os.close(self._near)
        os.close(self._far)


def _check(result):
    if result:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def _new_namespace(host, peer):
    """Enter a new network namespace. Returns the file descriptors of the namespace and of its TUN device."""
    _check(_libc.unshare(CLONE_NEWNET))
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(
        device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI | IFF_VNET_HDR)
    )
    fcntl.ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)
    commands = (
        "link set lo up",
        f"address add {host} peer {peer} dev {DEVICE}",
        f"link set {DEVICE} txqueuelen {DEVICE_QUEUE} up",
    )
    environment = {"PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"}
    subprocess.run(
        ["ip", "-batch", "-"], input="\n".join(commands) + "\n", text=True, env=environment, check=True
    )
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY), device


def relay(one, other):
    """Pass packets between two devices until stdin is closed. A line there sets the delay in seconds."""
    delay_s, waiting, control = 0.0, deque(), sys.stdin.fileno()
    while True:
        timeout_s = max(0, waiting[0][0] - time.perf_counter()) if waiting else None
        for ready in select.select([control, one, other], [], [], timeout_s)[0]:
            if ready == control:
                if not (lines := os.read(control, 4_096).split()):
                    return
                delay_s = float(lines[-1])
                continue
            due_s, target = time.perf_counter() + delay_s, other if ready == one else one
            with suppress(BlockingIOError):
                for _ in range(PACKETS_AT_A_TIME):
                    waiting.append((due_s, target, os.read(ready, MAX_PACKET_BYTES)))
        now_s = time.perf_counter()
        while waiting and waiting[0][0] <= now_s:
            os.write(*waiting.popleft()[1:])


if __name__ == "__main__":
    relay(*map(int, sys.argv[1:]))
